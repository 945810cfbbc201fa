#!/usr/bin/env python3
"""Converts a Prompty, GitHub, Dotprompt or Markdown prompt file to JSON. Requires PyYAML.

    python convert_prompt.py support.prompty | llm-config set shop/assistant prompt/support -

Fields that are left out are listed on stderr. See docs/guides/prompt-files.md.
"""

import json
import re
import sys
from pathlib import Path
from typing import Any, NoReturn

import yaml

FORMATS = {
    ".prompty": "prompty",
    ".prompt.yml": "github",
    ".prompt.yaml": "github",
    ".prompt.md": "copilot",
    ".prompt": "dotprompt",
    ".md": "markdown",
}
# These fields never affect a request.
METADATA = "name title description author authors tags version metadata testData evaluators"
# OpenAI's name for each parameter, by the lowercase name without underscores.
PARAMS = {
    "temperature": "temperature",
    "seed": "seed",
    "topp": "top_p",
    "topk": "top_k",
    "maxtokens": "max_tokens",
    "maxoutputtokens": "max_tokens",
    "maxcompletiontokens": "max_completion_tokens",
    "frequencypenalty": "frequency_penalty",
    "presencepenalty": "presence_penalty",
    "reasoningeffort": "reasoning_effort",
    "stop": "stop",
    "stopsequences": "stop",
}
PARAM_SECTIONS = {
    "prompty": ["model.options"],
    "github": ["modelParameters"],
    "dotprompt": ["config"],
    "markdown": ["", "config", "parameters", "params"],
}
ROLES = {name: name for name in ("system", "developer", "user", "assistant")}

NAME = r"[^\W\d][\w.-]*"
ROLE_LINE = (
    r"^[ \t]*#?[ \t]*(?P<role>(?i:system|developer|user|assistant|function|tools?)(?:\[.*\])?)"
    r"[ \t]*:[ \t]*$"
)
HANDLEBARS_COMMENT = r"\{\{!(?:--(?:(?!--\}\})[\s\S])*--|(?!--)(?:(?!\}\})[\s\S])*)\}\}"
EDITOR_VARIABLE = r"selection|selectedText|workspaceFolder\w*|file(?:Basename\w*|Dirname)?"
# The syntax that all formats share. A match without a named group is unsupported.
COMMON = [
    rf"\\?\{{\{{(?P<raw>\{{)?\s*(?P<variable>{NAME})\s*\}}\}}(?(raw)\}})",
    r"(?P<braces>\\?\{\{(?!\{))",
    r"(?P<reference>\$\{(?!\{))",
    r"\{%(?=[\s\S]*%\})|\{#(?=[\s\S]*#\})",
]
SYNTAX = {
    "prompty": [ROLE_LINE, r"(?P<comment>\{#(?!-)[\s\S]*?#\})", r"!\[thread\]|!\[.*\]\("],
    "dotprompt": [
        r"""\{\{\s*role\s+["'](?P<role>\w+)["']\s*\}\}""",
        r"(?P<history>\{\{\s*history\s*\}\})",
        rf"(?P<comment>^[ \t]*{HANDLEBARS_COMMENT}[ \t]*\n|{HANDLEBARS_COMMENT})",
    ],
    "copilot": [
        rf"\$\{{(?:input:|(?=(?:{EDITOR_VARIABLE})\}}))(?P<input>{NAME})(?::[^}}\n]*)?\}}",
        r"(?P<attachment>#(?:file|tool):\S+|\]\((?!\w+:|#)[^)\s$]+\))",
    ],
}
# The input of a slash command, as in Claude Code. Such a file has no other template syntax.
ARGUMENTS = r"\$(?P<input>ARGUMENTS)\b(?!\[)"
# A fenced block or an inline span.
CODE = re.compile(
    r"^[ \t]*(`{3,}|~{3,})[^`\n]*$[\s\S]*?(?:^[ \t]*\1[`~]*[ \t]*$|\Z)|(`+).+?\2", re.M
)


class Text(str):
    """A string from a YAML document, with its position in the file."""

    offset = 0


class Loader(yaml.SafeLoader):  # type: ignore[misc]
    """Reads YAML 1.2 scalars. In PyYAML's YAML 1.1, `no` is a boolean and `1e-3` is a string."""

    yaml_implicit_resolvers: dict[Any, Any] = {}  # noqa: RUF012

    def construct_mapping(self, node: Any, deep: bool = False) -> Any:
        keys = [key.value for key, _ in node.value]
        for index, (key, _) in enumerate(node.value):
            if key.value in keys[:index]:
                raise yaml.MarkedYAMLError(problem="duplicate key", problem_mark=key.start_mark)
        return super().construct_mapping(node, deep)

    def construct_text(self, node: Any) -> Text:
        text = Text(node.value)
        text.offset = node.start_mark.index
        return text


Loader.add_constructor("tag:yaml.org,2002:str", Loader.construct_text)
for tag, pattern in {
    "null": "~|null|Null|NULL|",
    "bool": "true|True|TRUE|false|False|FALSE",
    "int": "[-+]?(0|[1-9][0-9]*)",
    "float": r"[-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]+)?",
    "merge": "<<",
}.items():
    Loader.add_implicit_resolver(f"tag:yaml.org,2002:{tag}", re.compile(f"({pattern})$"), None)


class Converter:
    """Converts one file. Each converted field is removed from `fields`, and the rest are reported."""

    def __init__(self, path: Path, file_format: str) -> None:
        self.path, self.format = path, file_format
        self.source = path.read_text(encoding="utf-8-sig")
        self.fields: dict[str, Any] = {}
        self.syntax = SYNTAX.get(file_format, []) + COMMON
        self.has_literal_code = file_format == "copilot"
        if file_format == "markdown" and re.search(ARGUMENTS, self.source):
            self.syntax, self.has_literal_code = [ARGUMENTS, *COMMON], True
        self.has_text_header = False
        self.is_handlebars = file_format == "dotprompt"

    def convert(self) -> Any:
        if self.format == "github":
            self.load(self.source)
            messages = self.listed_messages()
        else:
            start = self.load_front_matter()
            messages = self.marked_messages(start)
        model, params = self.model(), self.params()
        self.report_left_out()
        if not messages:
            self.fail(0, "the file has no messages")
        if messages[0].get("role") == "":
            # The SDKs reject a text prompt that starts like front matter.
            if not (model or params or self.has_text_header):
                return messages[0]["content"]
            messages[0]["role"] = "user"
            self.warn(None, "the file has no roles, so its text is a user message")
        prompt = {"model": model, "params": params, "messages": messages}
        return {name: value for name, value in prompt.items() if value}

    # --- fields ---

    def load(self, document: str) -> None:
        try:
            self.fields = yaml.load(document, Loader) or {}  # noqa: S506
        except yaml.MarkedYAMLError as error:
            self.fail(error.problem_mark.index if error.problem_mark else 0, str(error.problem))
        if not isinstance(self.fields, dict):
            self.fail(0, "expected a YAML mapping")

    def load_front_matter(self) -> int:
        """Returns the offset of the text that follows the front matter."""
        before = r"(?:#.*\n|[ \t]*\n)*" if self.format == "dotprompt" else r"\s*"
        if not (opening := re.match(rf"{before}(---|\+\+\+)[ \t]*(?=\n)", self.source)):
            return 0
        closing = re.compile(r"\n---[ \t]*(\n|\Z)").search(self.source, opening.end())
        if opening[1] != "---" or not closing:
            self.fail(opening.start(1), "front matter must be YAML between two --- lines")
        # YAML allows the comments and the opening line, so its offsets are those of the file.
        header = self.source[: closing.start() + 1]
        if self.format == "markdown" and (variable := re.search(r": *\{\{", header)):
            self.warn(variable.start(), "the header has a variable, so it is kept as prompt text")
            self.has_text_header = True
            return 0
        self.load(header)
        rich_input = re.search(r"\b(kind|type): *[\"']?(image|audio|file|thread)\b", header)
        if self.format == "prompty" and rich_input:
            self.fail(rich_input.start(), f"{rich_input[2]} inputs are not supported")
        if self.format == "prompty":
            self.is_handlebars = "mustache" in str(self.fields.get("template"))
            if not self.is_handlebars and "jinja2" in str(self.fields.get("template")):
                del self.fields["template"]
        return closing.end()

    def section(self, path: str) -> dict[str, Any]:
        """Returns the mapping at a dotted path, or an empty one."""
        value: Any = self.fields
        for name in filter(None, path.split(".")):
            value = value.get(name) if isinstance(value, dict) else None
        return value if isinstance(value, dict) else {}

    def take(self, path: str, pattern: str) -> str | None:
        """Removes and returns a string that matches the pattern."""
        parent, _, name = path.rpartition(".")
        value = self.section(parent).get(name)
        if isinstance(value, str) and re.fullmatch(pattern, value):
            del self.section(parent)[name]
            return value
        return None

    def model(self) -> str | None:
        # Copilot's `model` is a label in the editor, which no API accepts.
        if self.format == "copilot":
            return None
        self.take("model.api", "chat")
        self.take("model.apiType", "chat")
        settings = (f"model.configuration.{name}" for name in ("azure_deployment", "name", "model"))
        names = (self.take(path, r"[^\s${<]+") for path in ("model", "model.id", *settings))
        return next(filter(None, names), None)

    def params(self) -> dict[str, Any]:
        params = {}
        for path in PARAM_SECTIONS.get(self.format, []):
            for name, value in list(self.section(path).items()):
                target = PARAMS.get(str(name).lower().replace("_", ""))
                if target and target not in params and "${" not in str(value):
                    params[target] = self.section(path).pop(name)
        # Prompty passes these to the OpenAI SDK unchanged.
        for name, value in list(self.section("model.parameters").items()):
            if "${" not in str(value):
                params[name] = self.section("model.parameters").pop(name)
        if response_format := self.response_format():
            params["response_format"] = response_format
        return params

    def response_format(self) -> dict[str, Any] | None:
        kind = self.take("responseFormat", "text|json_object|json_schema")
        if kind == "json_schema":
            schema = self.fields.pop("jsonSchema", "")
            try:
                schema = json.loads(schema) if isinstance(schema, str) else schema
            except ValueError:
                self.fail(getattr(schema, "offset", 0), "jsonSchema must be valid JSON")
            return {"type": kind, "json_schema": schema}
        if self.format == "dotprompt":
            # Picoschema, Dotprompt's own schema notation, is left out.
            if self.section("output.schema").get("type") == "object":
                self.take("output.format", "json")
                schema = self.section("output").pop("schema")
                return {"type": "json_schema", "json_schema": {"name": "output", "schema": schema}}
            self.take("output.format", "text")
            if "schema" not in self.section("output") and self.take("output.format", "json"):
                kind = "json_object"
        return {"type": kind} if kind else None

    def report_left_out(self) -> None:
        names = []
        for name, value in self.fields.items():
            if isinstance(value, dict) and name not in METADATA.split():
                for child, rest in value.items():
                    is_nested = isinstance(rest, dict) and name == "model"
                    path = f"{name}.{child}"
                    names += [f"{path}.{each}" for each in rest] if is_nested else [path]
            elif name not in METADATA.split():
                names.append(str(name))
        if names:
            self.warn(None, f"left out: {', '.join(names)}")

    # --- messages ---

    def listed_messages(self) -> list[dict[str, Any]]:
        messages = self.fields.pop("messages", None)
        for message in messages if isinstance(messages, list) else []:
            fields = message if isinstance(message, dict) else {}
            offset = getattr(next(iter(fields), message), "offset", 0)
            role, content = str(fields.get("role")).lower(), fields.get("content")
            if role not in ROLES or not isinstance(content, Text) or len(fields) != 2:
                self.fail(offset, "a message must have only a chat role and a string content")
            message.update(role=role, content=self.translate(content, content.offset))
        return messages if isinstance(messages, list) else []

    def marked_messages(self, start: int) -> list[dict[str, Any]]:
        """Splits the text at its role markers. Markdown without roles gets an empty role."""
        body = self.source[start:]
        # Elsewhere in Markdown, a line such as `User:` is usually part of an example.
        if self.format == "markdown" and re.match(ROLE_LINE, body.lstrip(), re.M):
            self.syntax = [ROLE_LINE, *self.syntax]
        first_role = {"prompty": "system", "dotprompt": "user"}.get(self.format, "")
        pieces = [first_role, *self.translate(body, start).split("\0")]
        messages = []
        for role, content in zip(pieces[::2], pieces[1::2], strict=True):
            if role == "history":
                messages.append({"type": "placeholder", "name": role})
            elif content.strip():
                content = content.strip("\n") if role else content.lstrip("\n")
                messages.append({"role": role, "content": content})
        if self.format == "dotprompt" and "history" not in pieces[::2]:
            self.warn_about_history(messages)
        return messages

    def warn_about_history(self, messages: list[dict[str, Any]]) -> None:
        """Dotprompt inserts a caller's earlier messages even without `{{history}}`."""
        ends_with_user = messages and messages[-1]["role"] == "user"
        place = "before the last user message" if ends_with_user else "at the end"
        advice = "to send a conversation's earlier messages, as Dotprompt does, add {{history}}"
        self.warn(None, f"{advice} {place}")

    def translate(self, text: str, start: int) -> str:
        """Rewrites a template in our syntax. Each role marker becomes a role between two NULs."""
        if "\0" in text:
            self.fail(start + text.index("\0"), "unexpected NUL character")
        syntax = re.compile("|".join(self.syntax), re.M)
        # YAML removes indentation and quotes, so locate each match in the file itself.
        offsets = (match.start() for match in syntax.finditer(self.source, start))
        return syntax.sub(lambda match: self.replacement(match, next(offsets, start)), text)

    def replacement(self, match: re.Match[str], offset: int) -> str:
        token, kind, groups = match[0], match.lastgroup, match.groupdict()
        is_code = any(match.start() in range(*code.span()) for code in CODE.finditer(match.string))
        is_escaped = token.startswith("\\")
        if kind == "comment":
            return ""
        if kind == "history":
            return "\0history\0\0assistant\0"
        if kind == "role" and (role := {**ROLES, "model": "assistant"}.get(groups[kind].lower())):
            return f"\0{role}\0"
        if kind == "input":
            if not token.startswith("${input:"):
                self.warn(offset, f"{token} is now a variable that your application must pass")
            return "{{" + groups[kind] + "}}"
        if kind == "attachment":
            self.warn(offset, "the file or tool that this line references is left out")
            return token
        if kind == "reference" and is_code:
            self.warn(offset, "${...} in code is kept as literal text")
            return token
        if kind in ("variable", "braces") and self.has_literal_code and is_code:
            self.warn(offset, "{{...}} in code is kept as literal text")
            return re.sub(r"\{\{(?!\{)", r"\\{{", token).replace("}}", "\\}}", 1)
        if kind == "braces" and is_escaped and self.format in ("markdown", "dotprompt"):
            return token
        if kind == "variable" and self.format == "dotprompt" and is_escaped:
            return token.replace("}}", "\\}}", 1)
        if kind == "variable" and not re.fullmatch(r"else|this(\..*)?", name := groups[kind]):
            if is_code and self.format == "markdown":
                self.warn(offset, f"{token} in code is a variable; to keep it, escape the braces")
            if "." in name:
                self.warn(offset, f'"{name}" is one variable; pass its value under that exact name')
            if groups["raw"] and self.is_handlebars:
                return "{{" + name + "}}"
            if not (groups["raw"] and self.format == "prompty"):
                return token
        excerpt = self.source[offset:].partition("\n")[0].strip()[:40]
        if kind == "role":
            excerpt += f" (the supported roles are {', '.join(ROLES)})"
        self.fail(
            offset,
            f"unsupported syntax: {excerpt}\nOnly text, roles and variables can be converted. "
            'For conditions, loops and filters, see "Use Jinja" in docs/guides/prompt-files.md',
        )

    def warn(self, offset: int | None, message: str) -> None:
        print(f"warning: {self.locate(offset)}: {message}", file=sys.stderr)

    def fail(self, offset: int, message: str) -> NoReturn:
        sys.exit(f"error: {self.locate(offset)}: {message}")

    def locate(self, offset: int | None) -> str:
        line = self.source.count("\n", 0, offset) + 1
        return str(self.path) if offset is None else f"{self.path}: line {line}"


def main() -> None:
    path = Path(sys.argv[-1])
    formats = [name for suffix, name in FORMATS.items() if path.name.lower().endswith(suffix)]
    if len(sys.argv) != 2 or not formats:
        sys.exit(f"usage: convert_prompt.py FILE, where FILE ends in one of: {', '.join(FORMATS)}")
    try:
        print(json.dumps(Converter(path, formats[0]).convert(), indent=2))
    except (OSError, UnicodeError, yaml.YAMLError) as error:
        sys.exit(f"error: {path}: {error}")


if __name__ == "__main__":
    main()
