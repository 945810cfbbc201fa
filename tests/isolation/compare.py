"""Removes what must differ between two nodes from their responses, and finds the remaining differences."""

import json
import re
from collections.abc import Iterator, Sequence
from difflib import SequenceMatcher
from typing import Any

from stores import Request, Response, Store

# The body's length includes the times in it, and the other two are clock readings.
IGNORED_HEADERS = {"content-length", "date", "x-config-staleness-ms"}

# The year keeps the empty timestamps of unwritten versions from matching.
TIMES = [
    r"2\d{3}-\d\d-\d\d[T ]\d\d(:|%3A)\d\d(:|%3A)\d\d(\.\d+)?(Z| UTC)",
    r"just now|\b\d+ (s|min) ago",
]
ERASED = [
    (re.compile("|".join(TIMES)), "~time~"),
    (re.compile(r'("(?:time|state|silent|staleness|interval)_ms"):\d+'), r"\1:0"),
    (re.compile(r"\bfor \d+ (s|min)\b"), "for ~time~"),
    (re.compile(r"data at most \d+ ms old"), "data at most 0 ms old"),
    (re.compile(r'(name="(?:once|draft)" value=)"[0-9a-f-]{36}"'), r'\1"~uuid~"'),
    # The launcher's own requests have random IDs.
    (re.compile(r'("request_id"):"[0-9a-f-]{36}"'), r'\1:"~uuid~"'),
    # The audit log has denials at unpredictable positions, which shifts the other records and their hash chain.
    (re.compile(r'("sequence"):\d+'), r"\1:0"),
    (re.compile(r'("(?:previous_)?hash"):"[0-9a-f]{64}"'), r'\1:"~hash~"'),
]

# Values that are derived from times or random numbers. They are mapped instead of erased, so a value that repeats in
# one store must also repeat in the other.
MAPPED = {
    "fingerprint": re.compile(r'(?:(?<="fingerprint":")|(?<=name="fingerprint" value="))[0-9a-f]{32}'),
    "etag": re.compile(r'(?<="etag": "W/\\")[0-9a-f]{64}'),
    # This cursor contains a proposal's ID.
    "cursor": re.compile(r"(?<=/console/changes\?closed=)[0-9a-f]+"),
}
CIPHERTEXT = re.compile(r'(?<="ciphertext":")[0-9a-f]+')
ROW = re.compile(r"(<tr\b.*?</tr>)")

# A proposal's ID, which has no vowels.
PROPOSAL_ID = r"[2-9bcdfghjkmnp-tv-z]{8}"
# The ID is random if the proposal has a secret, and so is the order of these listings.
SORTED_BY_PROPOSAL_ID = {
    "GET /api/v1/changes",
    "GET /api/v1/changes/{ns}",
    "GET /api/v1/search",
    "POST /api/v1/configs/{ns}/{key}/erase",
    "GET /console/changes",
    "GET /console/search",
    "GET /console/ns/{ns}",
    "GET /console/e/{ns}/{key}",
}


class Normalizer:
    def __init__(self, stores: Sequence[Store]) -> None:
        self.stores = stores
        self.aliases: list[dict[str, str]] = [{}, {}]

    def normalize(self, request: Request, responses: Sequence[Response]) -> list[Any]:
        texts = [without_names(store, response) for store, response in zip(self.stores, responses, strict=True)]
        for kind, pattern in MAPPED.items():
            texts = self.mapped(kind, pattern, texts)
        parsed = [parse(response.status, text) for response, text in zip(responses, texts, strict=True)]
        if request.route == "GET /api/v1/audit":
            for body in (response["body"] for response in parsed if response["status"] == 200):
                body["items"] = [record for record in body["items"] if record["type"] != "access.denied"]
        if request.route == "GET /console/":
            # The overview only has the first few rows of /console/changes, which can depend on random IDs.
            for response in parsed:
                response["body"] = without_rows(response["body"], r'^<tr[^>]*><th[^>]*><a href="/console/change/')
        if request.route in SORTED_BY_PROPOSAL_ID and self.mentions_random_id(texts[0]):
            for response in parsed:
                response["body"] = in_fixed_order(response["body"])
        return parsed

    def mentions_random_id(self, text: str) -> bool:
        first, second = (store.names for store in self.stores)
        return any(first.get(name) != second.get(name) for name in re.findall(r"~proposal-\d+~", text))

    def mapped(self, kind: str, pattern: re.Pattern[str], texts: list[str]) -> list[str]:
        """Gives the values at the same position one alias, unless either of them already has another."""
        first, second = self.aliases
        for one, other in zip(*(pattern.findall(text) for text in texts), strict=False):
            if one not in first and other not in second:
                first[one] = second[other] = f"~{kind}-{len(first)}~"
        return [with_aliases(pattern, aliases, text) for aliases, text in zip(self.aliases, texts, strict=True)]


def with_aliases(pattern: re.Pattern[str], aliases: dict[str, str], text: str) -> str:
    return pattern.sub(lambda match: aliases.get(match[0], match[0]), text)


def without_names(store: Store, response: Response) -> str:
    """Returns a line of headers and the body, without times and with placeholders for the store's random names."""
    headers = {name: value for name, value in response.headers.items() if name not in IGNORED_HEADERS}
    text = json.dumps(headers) + "\n" + response.text
    for pattern, replacement in ERASED:
        text = pattern.sub(replacement, text)
    for placeholder, name in store.names.items():
        if not placeholder.startswith("~revision-"):
            text = text.replace(name, placeholder)
    return CIPHERTEXT.sub(lambda match: f"~{len(match[0]) // 2} random bytes~", text)


def in_fixed_order(body: Any) -> Any:
    """Sorts the lists in a JSON object, or the table rows of a page."""
    if isinstance(body, dict):
        return {name: sorted(item, key=json.dumps) if isinstance(item, list) else item for name, item in body.items()}
    return [token for row in sorted(ROW.split("".join(body))) for token in html_tokens(row)]


def without_rows(page: list[str], pattern: str) -> list[str]:
    return html_tokens(ROW.sub(lambda row: "" if re.search(pattern, row[0]) else row[0], "".join(page)))


def html_tokens(html: str) -> list[str]:
    return re.findall(r"<[^>]*>|[^<]+", html)


def parse(status: int, text: str) -> dict[str, Any]:
    header_line, content = text.split("\n", 1)
    headers = json.loads(header_line)
    content_type = headers.get("content-type", "")
    body: Any
    if "html" in content_type:
        body = html_tokens(content)
    elif "ndjson" in content_type:
        body = [json.loads(line) for line in content.splitlines()]
    elif content and ("json" in content_type or "event-stream" in content_type):
        body = json.loads(content)
    else:
        body = content
    return {"status": status, "headers": headers, "body": body}


def differences(one: Any, other: Any, path: str = "") -> Iterator[tuple[str, Any, Any]]:
    """Yields each path that has different values. Paths have no list indexes, so they identify a kind of difference."""
    if one == other:
        return
    if isinstance(one, dict) and isinstance(other, dict):
        for name in {**one, **other}:
            yield from differences(one.get(name), other.get(name), f"{path}.{name}".lstrip("."))
    elif isinstance(one, list) and isinstance(other, list):
        matcher = SequenceMatcher(None, list(map(json.dumps, one)), list(map(json.dumps, other)), autojunk=False)
        for tag, start, end, other_start, other_end in matcher.get_opcodes():
            if tag == "equal":
                continue
            if end - start == other_end - other_start:
                for pair in zip(one[start:end], other[other_start:other_end], strict=True):
                    yield from differences(*pair, f"{path}[]")
            else:
                yield f"{path}[]", one[start:end], other[other_start:other_end]
    else:
        yield path, one, other
