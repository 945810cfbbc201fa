"""Checks that the gRPC API freezes nothing new, and that new options have one place to go."""

import re
from collections import Counter
from pathlib import Path

from launcher import ROOT
from sdk_surface import frozen_requests, rust_requests
from server_surface import grpc, run
from snapshot import V0_5, breaks, parse, path, render

RELEASED = path(V0_5, "names").read_text()


def request_types(surface: str) -> dict[str, str]:
    """Maps each RPC to its request message."""
    return {
        f"{service}.{method}": request
        for service, methods in re.findall(r"^grpc service (\S+) :: (.*)$", surface, re.M)
        for method, request in re.findall(r"(\w+): \((?:stream )?(\w+)\) returns", methods)
    }


def test_frozen_list_is_closed() -> None:
    assert frozen_requests(ROOT) == set(re.findall(r"^rust v1::(\S+) ::", RELEASED, re.M))


def test_released_response_does_not_become_part_of_a_request() -> None:
    """It would become `#[non_exhaustive]`, which breaks the struct literals in users' test servers."""
    released = parse(RELEASED)
    for subject, _ in rust_requests(ROOT):
        message = f"grpc message llmconfig.v1.{subject.partition('::')[2]}"
        assert subject in released or message not in released


def test_new_rpcs_have_extensible_requests() -> None:
    released, frozen = request_types(RELEASED), frozen_requests(ROOT)
    current = request_types(render(grpc(ROOT)))
    assert released.keys() < current.keys()
    assert [rpc for rpc, request in current.items() if rpc not in released and request in frozen] == []


def test_operation_has_at_most_one_extensible_successor() -> None:
    """A successor's request contains the request that it extends."""
    surface = render(grpc(ROOT))
    messages, requests, frozen = parse(surface), set(request_types(surface).values()), frozen_requests(ROOT)
    extended = Counter(
        kind
        for request in requests - frozen
        for _, kinds in messages[f"grpc message llmconfig.v1.{request}"].values()
        for kind in kinds & requests
    )
    assert extended["PlanRequest"] == 1
    assert [request for request, count in extended.items() if count > 1 or request not in frozen] == []


def test_options_are_not_added_as_headers() -> None:
    def headers(*commit: str) -> set[str]:
        return set(run("git", "grep", "-ohE", "x-config-[a-z-]+", *commit, "--", "src/api", cwd=ROOT).split())

    assert headers() == headers(V0_5)


def test_unlisted_request_can_gain_fields(tmp_path: Path) -> None:
    protos = tmp_path / "proto/llmconfig/v1"
    protos.mkdir(parents=True)

    def surface(frozen: str, fields: str) -> str:
        (tmp_path / "proto/frozen.txt").write_text(frozen)
        service = "package llmconfig.v1; service Api { rpc Call(Get) returns (Get); }"
        (protos / "api.proto").write_text(f"{service} message Get {{ {fields} }}")
        return render(rust_requests(tmp_path))

    one, two = "bool a = 1;", "bool a = 1; bool b = 2;"
    assert not list(breaks(surface("", one), surface("", two)))
    assert list(breaks(surface("Get", one), surface("Get", two)))
    assert list(breaks(surface("Get", one), surface("", one)))
