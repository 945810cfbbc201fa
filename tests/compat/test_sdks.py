"""Runs each release's SDK tests, taken from Git.

With the `current` SDK, they test its public behavior. With the `released` SDK, the tests that start real nodes test the
current server, and the MCP tests among them test the current CLI.
"""

import json
import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import accepted
import pytest
import release
import wording
from launcher import ROOT, clean_environment, cli, server
from sdk_surface import rust_libraries

HERE = Path(__file__).parent
SKIPPED_PYTHON = [
    "trio",  # These variants run the same SDK code as the asyncio variants.
    "test_cases and asyncio",  # The cases take long, and the sync client is generated from the async client.
    "generated_client",  # The test generates a client from the current server, so it runs no released code.
    "a_large_namespace_comes_in_parts",  # The test parses a message. Its successor in 9a9eae1d runs.
]
# Maps each test that ran to its error, which is empty if the test passed.
Results = dict[str, str]


def execute(*command: str | Path, cwd: Path, **variables: str) -> "subprocess.CompletedProcess[str]":
    env = clean_environment() | {"LLM_CONFIG_SERVER": str(server()), "LLM_CONFIG_CLI": str(cli())} | variables
    return subprocess.run(command, cwd=cwd, env=env, capture_output=True, text=True, check=False)


def check(commit: str, suite: str, run_tests: Callable[[list[str]], Results]) -> None:
    """`run_tests` runs the listed tests, or all tests if the list is empty."""
    results = run_tests([])
    assert results, "no tests ran"
    # Some released tests depend on timing and can no longer be fixed. A break fails on every attempt.
    for _ in range(2):
        if failed := accepted.unexpected(commit, suite, (name for name, error in results.items() if error)):
            print("retrying", *failed, sep="\n  ")
            results |= run_tests(failed)
    print(f"ran {len(results)} tests")
    accepted.check(commit, suite, {name: error for name, error in results.items() if error})


def settings_file(work: Path, **settings: object) -> str:
    (work / "settings.json").write_text(json.dumps(settings))
    return str(work / "settings.json")


def read_results(*files: Path) -> Results:
    results: Results = {}
    for name, error in (json.loads(line) for file in files for line in file.read_text().splitlines()):
        results[name] = results.get(name, "") + error
    return results


@pytest.mark.parametrize("sdk", ["current", "released"])
def test_python(commit: str, sdk: str, tmp_path: Path) -> None:
    package = release.checkout(commit, tmp_path) / "src/client-python"
    phrases = wording.new_phrases(tmp_path, ROOT)
    shutil.copytree(package / "llm_config", package / "released_llm_config")
    if sdk == "current":
        shutil.rmtree(package / "llm_config")
        shutil.copytree(ROOT / "src/client-python/llm_config", package / "llm_config")
    execute(sys.executable, "-m", "compileall", "llm_config", cwd=package)

    def run_tests(only: list[str]) -> Results:
        results = tmp_path / "results"
        results.write_text("")
        options = ["-m", "not cluster" if sdk == "current" else "cluster", "-k", f"not ({' or '.join(SKIPPED_PYTHON)})"]
        options += ["-p", "python_plugin", "--tb=short", f"--basetemp={tmp_path / 'tmp'}"]
        settings = settings_file(tmp_path, phrases=phrases, only=only, results=str(results))
        paths = f"{package}:{HERE}"
        done = execute(
            sys.executable, "-Bm", "pytest", *options, cwd=package, PYTHONPATH=paths, COMPAT_SETTINGS=settings
        )
        assert done.returncode == any(read_results(results).values()), done.stdout + done.stderr
        return read_results(results)

    check(commit, f"{sdk} python", run_tests)


def node_tests(source: str, sdk: str) -> dict[str, bool]:
    """Returns whether to run each test that a file declares with a literal name."""
    private = re.findall(r"\w+", " ".join(re.findall(r'import \{(.*)\} from "../dist/(?!index)', source)))
    real = ["RealCluster"]

    def uses(code: str, names: list[str]) -> bool:
        return any(re.search(rf"(?<![\w.]){name}[.(]", code) for name in names)

    tests = {}
    for statement in re.split(r"\n(?=[a-z])", source):
        if test := re.match(r'test\(\s*"(.*?)",', statement):
            tests[test[1]] = not uses(statement, private) and uses(statement, real) == (sdk == "released")
        elif helper := re.match(r"(?:const|function|async function) (\w+)", statement):
            for names in (private, real):
                names += [helper[1]] * uses(statement, names)
    return tests


@pytest.mark.parametrize("sdk", ["current", "released"])
def test_node(commit: str, sdk: str, tmp_path: Path, node_package: Path, released_node_package: Path) -> None:
    package = release.checkout(commit, tmp_path) / "src/client-node"
    phrases = wording.new_phrases(tmp_path, ROOT)
    shutil.copytree(released_node_package / "dist", package / "dist")
    # These files test how the release was packaged. `test_examples.py` runs the examples.
    files = {file for file in package.glob("tests/*.test.js") if not re.match("package|copies|examples", file.name)}
    if sdk == "current":
        # Private modules can change freely, so test helpers use the release's copy.
        (package / "dist/index.js").write_text(f'export * from "{node_package}/dist/index.js";')
    else:
        files = {file for file in files if "RealCluster" in file.read_text()}
    skipped = [name for file in files for name, runs in node_tests(file.read_text(), sdk).items() if not runs]
    for cases in tmp_path.glob("tests/sdk-cases/*.txt"):
        if (cases.stem == "real") != (sdk == "released"):
            cases.unlink()
    file_of: dict[str, Path] = {}

    def run_tests(only: list[str]) -> Results:
        settings = settings_file(tmp_path, phrases=phrases, only=only, skipped=skipped)

        def run_file(file: Path) -> Path:
            plugin, results = HERE / "node_plugin.mjs", file.with_suffix(".results")
            results.write_text("")
            options = [f"--import={plugin}", f"--test-reporter={plugin}", f"--test-reporter-destination={results}"]
            done = execute(
                "node", *options, file, cwd=package, COMPAT_SETTINGS=settings, LLM_CONFIG_PYTHON=sys.executable
            )
            assert done.returncode == any(read_results(results).values()), f"{file}: {done.stdout}{done.stderr}"
            file_of.update(dict.fromkeys(read_results(results), file))
            return results

        with ThreadPoolExecutor(2) as pool:
            return read_results(*pool.map(run_file, sorted({file_of[name] for name in only} or files)))

    check(commit, f"{sdk} node", run_tests)


def test_rust(commit: str, tmp_path: Path) -> None:
    """Tests the current SDK. The released SDK needs a build of the release, so `tests/upgrade` runs it."""
    package = release.checkout(commit, tmp_path) / "src/client"
    before, after = (wording.literals(directory, "*.rs") for directory in (package, ROOT / "src/client"))

    # Rust has no hook for comparisons. Instead, drop expected text that the SDK's messages no longer contain.
    def ignore_wording(call: re.Match[str]) -> str:
        receiver, method, text = call.groups()
        if text not in before or text in after or text.isupper() or re.search(r"!\w", receiver):
            return call[0]
        # The tests use `matches` to count log messages.
        return receiver + ('.contains("")' if method == "contains" else ".lines()")

    for file in package.glob("tests/it/*.rs"):
        file.write_text(re.sub(r'(\S*)\.(contains|matches)\("([^"]+)"\)', ignore_wording, file.read_text()))
    command = ["rustc", "--test", "--error-format=short", f"{package}/tests/it/main.rs", f"-o{tmp_path}/it"]
    built = execute(*command, *rust_libraries(), cwd=ROOT)
    # Responses can gain fields. The fake server builds them, so it gets defaults for the new fields.
    if incomplete := re.findall(r"^(\S+/fake/\S+):(\d+):\d+: error\[E0063\]: (.*?) of `\S*?(\w+)`", built.stderr, re.M):
        for name, number, missing, struct in incomplete:
            lines = Path(name).read_text().split("\n")
            defaults = "".join(f"{field}: Default::default()," for field in re.findall(r"`(\w+)`", missing))
            lines[int(number) - 1] = lines[int(number) - 1].replace(f"{struct} {{", f"{struct} {{{defaults}")
            Path(name).write_text("\n".join(lines))
        built = execute(*command, *rust_libraries(), cwd=ROOT)
    assert built.returncode == 0, built.stderr

    def run_tests(only: list[str]) -> Results:
        done = execute(tmp_path / "it", "--test-threads=4", "--exact", *only, cwd=package)
        assert "test result:" in done.stdout, done.stdout + done.stderr
        errors = dict(re.findall(r"^---- (\S+) stdout ----$(.*?)(?=^----|^failures:)", done.stdout, re.M | re.S))
        outcomes = re.findall(r"^test (\S+).* \.\.\. (ok|FAILED)$", done.stdout, re.M)
        return {name: "" if outcome == "ok" else errors.get(name, outcome) for name, outcome in outcomes}

    check(commit, "current rust", run_tests)
