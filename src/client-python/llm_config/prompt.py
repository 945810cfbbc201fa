"""Prompt templates with `{{variable}}` substitution and message placeholders."""

from __future__ import annotations

import re
import weakref
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextvars import ContextVar
from decimal import Decimal
from enum import Enum
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar

from . import _json
from .errors import ParseError

if TYPE_CHECKING:
    from ._renders import _Caller

R = TypeVar("R")

# Unicode whitespace. Python's `\s` also matches four control characters, which are excluded.
_SPACE = r"[^\S\x1c-\x1f]*"
# Letters, digits, `_`, `.` and `-`. Every non-ASCII character except whitespace counts as a letter,
# so the result does not depend on the Unicode version.
_NAME = r"(?![0-9.-])[^\x00-,/:-@\[-^`{-\x9f\s]+"
# In a run of opening braces, only the last two match. Group 3 captures a backslash before the
# closing braces. The pattern must start with a literal, or `re` tries it at every character.
_BRACES = re.compile(rf"\{{\{{(?!\{{)(?:({_SPACE}({_NAME}){_SPACE})(\\?)\}}\}})?")
# The excerpt to quote in an error message.
_PIECE = re.compile(r"[^\x00-\x1f\x7f-\x9f]{,24}")
# Conditionals and loops from other template languages.
_CONTROL_TAG = re.compile(r"\{\{[ ~-]*(?:[#/^]|(?:if|else|range) )")
_FRONT_MATTER = re.compile(r"\ufeff?(---|\+\+\+)[ \t\r]*(?=\n).*?\n\1[ \t\r]*(?:\n|\Z)", re.S)
_GUIDE = "docs/guides/prompt-files.md"
# Checking for `dict` first avoids the slow check for an abstract class.
_MAPPINGS = (dict, Mapping)
_NOT_MESSAGES = (str, bytes, int, float, list, type(None))
# Stands for any valid value of a variable or a placeholder.
_ANY = object()

WRONG = "a prompt must be an object with a list of messages"
#: Set while values are being parsed. Maps the `id` of each mutable copy to its entry key.
PARSED: ContextVar[Mapping[int, str | None]] = ContextVar("PARSED")
#: Set while a live config parses its values. Collects the prompts that are created from entries.
CREATED: ContextVar[list[weakref.ref[Prompt]]] = ContextVar("CREATED")
#: The typed prompts that this thread or task has rendered last, newest first. A prompt that fell
#: back is listed with the fields of the version that it served.
_RENDERED: ContextVar[tuple[tuple[weakref.ref[Prompt], Mapping[str, Any]], ...]] = ContextVar(
    "RENDERED", default=()
)
_RENDERED_MAX = 16
_VERSION_FIELDS = ("variant", "model", "messages", "params")


class WrongValues(ParseError):
    """The application passed an unknown prompt key, or a missing or invalid variable."""

    #: The name of the missing variable.
    _missing: str

    def __str__(self) -> str:
        return self.detail


class PromptParts(NamedTuple):
    """A rendered chat prompt, for APIs that take the system prompt as a separate argument."""

    #: The text of the leading system and developer messages, separated by blank lines.
    system: str
    #: The remaining messages.
    messages: list[Any]
    #: The request parameters, including `model` if the prompt has one.
    params: dict[str, Any]


class _Probe(dict[str, Any]):
    """Stands for valid values of every variable, and records which ones a render uses."""

    def __init__(self) -> None:
        super().__init__()
        self.variables: set[str] = set()
        self.placeholders: set[str] = set()


class Role(Enum):
    """The part that a version of a prompt plays in a live config."""

    STABLE = "stable"
    CANDIDATE = "candidate"
    REPLACED = "replaced"


class _VersionField:
    """A field of the version that the caller gets.

    All threads and tasks share a typed prompt, so a fallback must not modify the object.
    """

    def __init__(self, name: str) -> None:
        self._name = name

    def __get__(self, prompt: Prompt | None, owner: type | None = None) -> Any:
        if prompt is None:
            return None
        if prompt._select is None or PARSED.get(None) is not None:
            return prompt.__dict__.get(self._name)
        for reference, fields in _RENDERED.get():
            if reference() is prompt:
                return (fields or vars(prompt))[self._name]
        return vars(prompt._select(prompt))[self._name]

    def __set__(self, prompt: Prompt, value: Any) -> None:
        vars(prompt)[self._name] = value


class Prompt:
    """A stored prompt template, e.g. `live.prompt("prompt/greet", user_id)` or a typed field.

    Render a chat prompt with `request` or `parts`, and a text prompt with `text`. Only a live
    config's `prompt` method returns text prompts.
    """

    #: The entry key without `prompt/`. Only set for the prompts of a live config.
    name: str | None = None
    #: The version that the user gets, such as `production@7`. Set together with `name`.
    variant: str | None = None
    messages: list[Mapping[str, Any]]
    params: Mapping[str, Any]
    _entry: str
    _value: Mapping[str, Any] | str
    _variables: Mapping[str, Any] | None
    #: Whether several rollout combinations use this object.
    _shared = False
    _key = _namespace = ""
    _role = Role.STABLE
    #: During a rollout, the other version of the prompt.
    _backup: Prompt | None = None
    #: For a replaced version, the version that each render tries first.
    _newer: Prompt | None = None
    #: Set if the entry isn't a prompt. Each render fails with this error.
    _error: ParseError | None = None
    #: Provides the replaced versions, and receives the result of each render.
    _caller: _Caller | None = None
    #: For a typed prompt, returns a private prompt like that of a live config's `prompt` method.
    _select: Callable[[Prompt], Prompt] | None = None

    def __init__(self, value: Mapping[str, Any]) -> None:
        key = PARSED.get({}).get(id(value)) or getattr(value, "entry", "")
        entry = f"{key}: " if key else ""
        messages = value.get("messages") if isinstance(value, _MAPPINGS) else None
        if not isinstance(messages, list) or not all(
            isinstance(item, _MAPPINGS) for item in messages
        ):
            raise ParseError(f"{entry}{WRONG}")
        params = value.get("params")
        variables = value.get("variables")
        self.model: str | None = value.get("model")
        # A single update is faster than calling `__setattr__` for each attribute.
        vars(self).update(
            messages=messages,
            params={} if params is None else params,
            _entry=entry,
            _value=value,
            _variables=variables if isinstance(variables, _MAPPINGS) else None,
        )
        if key and (created := CREATED.get(None)) is not None:
            vars(self)["_key"] = key
            created.append(weakref.ref(self))

    def __setattr__(self, name: str, value: Any) -> None:
        if self._shared and PARSED.get(None) is not None:
            # This error makes the live config parse the values again, with new prompts.
            raise AttributeError("cannot modify a shared prompt")
        super().__setattr__(name, value)

    def __copy__(self) -> Prompt:
        copy = object.__new__(type(self))
        vars(copy).update(vars(self))
        return copy

    def __getstate__(self) -> dict[str, Any]:
        # A live config can't be pickled.
        return {**vars(self), "_caller": None, "_select": None}

    @classmethod
    def _of_entry(cls, value: Any, namespace: str, key: str, variant: str | None) -> Prompt:
        # The placeholder of a masked secret must not reach a model.
        is_text = isinstance(value, str) and value != _json.MASK
        try:
            prompt = cls({"messages": []} if is_text else value)
        except ParseError:
            raise ParseError(f"{key}: {WRONG}") from None
        if is_text:
            vars(prompt).update(_value=value, _entry=f"{key}: ")
        prompt._label(namespace, key, variant)
        return prompt

    def _label(self, namespace: str, key: str, variant: str | None) -> None:
        name = key.removeprefix("prompt/")
        vars(self).update(name=name, variant=variant, _key=key, _namespace=namespace)

    def _unbound(self) -> Prompt:
        """Returns a private copy of a typed prompt."""
        copy = self.__copy__()
        vars(copy)["_select"] = None
        return copy

    @property
    def attributes(self) -> dict[str, str]:
        """OpenTelemetry span attributes that identify the prompt. Empty if `name` is None."""
        if self.name is None:
            return {}
        variant = self.variant
        return {
            "gen_ai.prompt.name": self.name,
            "feature_flag.key": self._key,
            "feature_flag.set.id": self._namespace,
            "feature_flag.provider.name": "llm-config",
            **(
                {"gen_ai.prompt.version": variant, "feature_flag.result.variant": variant}
                if variant
                else {}
            ),
        }

    def request(self, /, **values: Any) -> dict[str, Any]:
        """Renders the prompt and returns a new dict of chat completion arguments.

        Strings, numbers and booleans replace `{{variables}}`, and lists of messages replace
        placeholders. Messages that are mappings are deep-copied, so the result is safe to modify.
        Other objects, such as a library's message classes, are passed through.
        Substituted strings are not expanded again, and unused values are ignored.
        Raises `ParseError` if a variable is missing or has the wrong type.

        If a live config's prompt fails to render, it falls back from a rollout's candidate to the
        stable version, and from a new version to the one that it replaced. `variant` and
        `attributes` then describe the fallback. For a typed field, they only do so in the thread or
        task that called this method.
        """
        return self._render_or_fall_back(Prompt._render, values)

    def parts(self, /, **values: Any) -> PromptParts:
        """Renders the prompt like `request`, and separates its system text from the rest.

        Raises `ParseError` if a leading system or developer message contains more than text.
        """
        return self._render_or_fall_back(Prompt._render_parts, values)

    def text(self, /, **values: Any) -> str:
        """Renders a text prompt, which is an entry that is a string.

        Variables, errors and rollouts work as in `request`.
        """
        return self._render_or_fall_back(Prompt._render_text, values)

    def _render_or_fall_back(
        self, render: Callable[[Prompt, Mapping[str, Any]], R], values: Mapping[str, Any]
    ) -> R:
        # A `parse` function that renders a prompt is validating exactly this version.
        if self._select is not None and PARSED.get(None) is None:
            private = self._select(self)
            try:
                return private._render_or_fall_back(render, values)
            finally:
                self._remember(private)
        if self._caller is None and self._backup is None:
            return render(self, values)
        # Another thread may switch this object to another version.
        shown = self.__copy__()
        first = shown._newer or shown
        failures: list[tuple[Prompt, Exception]] = []
        for prompt in first._versions():
            try:
                if prompt._error is not None:
                    raise ParseError(prompt._error.detail)
                result = render(prompt, values)
            except Exception as error:  # noqa: BLE001
                failures.append((prompt, error))
                continue
            if prompt is not shown:
                self._switch(prompt, first)
            if first._caller is not None:
                first._caller.rendered(prompt, values, failures)
            return result
        if first._caller is not None:
            first._caller.rendered(None, values, failures)
        raise failures[0][1]

    def _versions(self) -> Iterator[Prompt]:
        """Yields the versions to try. Replaced ones are looked up late, as they can be erased."""
        yield self
        if self._backup is not None:
            yield self._backup
        if self._caller is not None:
            yield from self._caller.replaced()

    def _switch(self, served: Prompt, first: Prompt) -> None:
        """Becomes the version that a render has served. `first` is the one that it tried first."""
        fields = {"_role": Role.STABLE, "_backup": None, "_newer": None, **vars(served)}
        if served._role is Role.REPLACED:
            fields["_newer"] = first
        elif served is not first:
            fields["_backup"] = backup = first.__copy__()
            vars(backup)["_backup"] = None
        vars(self).update(fields)

    def _remember(self, served: Prompt) -> None:
        """Records the version that this typed prompt has served to the current thread or task."""
        fields = {}
        if served._value is not self._value:
            fields = {name: vars(served)[name] for name in _VERSION_FIELDS}
        others = [each for each in _RENDERED.get() if each[0]() is not self]
        _RENDERED.set(((weakref.ref(self), fields), *others[: _RENDERED_MAX - 1]))

    def _try_names(self, names: Iterable[str], as_text: bool) -> None:
        """Raises the error of a render that supplies valid values for these names, if any."""
        render = self._render_text if as_text else self._render
        render(dict.fromkeys(names, _ANY))

    def _render_text(self, values: Mapping[str, Any]) -> str:
        if not isinstance(self._value, str):
            raise ParseError(f"{self._entry}this is a chat prompt; use `request` or `parts`")
        if problem := _syntax_problem(self._value):
            raise ParseError(f"{self._entry}{problem}")
        return self._fill(self._key, values, self._value)

    def _render_parts(self, values: Mapping[str, Any]) -> PromptParts:
        params = self._render(values)
        messages = params.pop("messages")
        system: list[str] = []
        count = 0
        for message in messages:
            if not isinstance(message, dict) or message.get("role") not in ("system", "developer"):
                break
            system += _system_texts(f"{self._entry}/messages/{count}", message)
            count += 1
        return PromptParts("\n\n".join(system), messages[count:], params)

    def _render(self, values: Mapping[str, Any]) -> dict[str, Any]:
        if isinstance(self._value, str):
            raise ParseError(f"{self._entry}{WRONG}; use `text` for a text prompt")
        messages: list[Any] = []
        for index, message in enumerate(self.messages):
            path = f"{self._entry}/messages/{index}"
            if message.get("type") == "placeholder" and isinstance(message.get("name"), str):
                messages += _list(path, message["name"], values)
            else:
                fill = {"content": partial(self._fill, path, values)}
                messages.append(
                    {name: _copy(part, fill.get(name)) for name, part in message.items()}
                )
        model = {} if self.model is None else {"model": self.model}
        return {**_copy(self.params), **model, "messages": messages}

    @classmethod
    def __get_pydantic_core_schema__(cls, source: Any, handler: Any) -> Any:
        """Lets pydantic validate and serialize `Prompt` fields."""
        from pydantic_core import PydanticCustomError, core_schema

        def validate(value: Any, read: Callable[[Any], Any]) -> Prompt:
            if isinstance(value, cls):
                return value
            read(value)
            try:
                # Use the original value, because pydantic's copy can't be traced to its entry key.
                return cls(value)
            except ParseError:
                raise PydanticCustomError("prompt", WRONG) from None

        return core_schema.no_info_wrap_validator_function(
            validate,
            core_schema.dict_schema(),
            serialization=core_schema.plain_serializer_function_ser_schema(
                lambda prompt: _copy(prompt._value)
            ),
        )

    def _fill(self, path: str, values: Mapping[str, Any], text: str) -> str:
        parts: list[str] = []
        end = 0
        for braces in _BRACES.finditer(text):
            before = text[end : braces.start()]
            backslash = "\\" if before.endswith("\\") else ""
            parts += before.removesuffix("\\"), self._substitute(path, values, backslash, braces)
            end = braces.end()
        return "".join([*parts, text[end:]])

    def _substitute(
        self, path: str, values: Mapping[str, Any], backslash: str, braces: re.Match[str]
    ) -> str:
        """Returns the replacement for a `_BRACES` match and the backslash before it, if any."""
        inner, name, closing_backslash = braces.groups()
        # A backslash before a known variable is literal, as in `C:\{{directory}}`.
        is_variable = name in values and (self._variables is None or name in self._variables)
        if name and not closing_backslash and (not backslash or is_variable):
            return backslash + _text(path, name, values)
        if backslash:
            return f"{{{{{inner}}}}}" if name else "{{"
        line = braces.string.count("\n", 0, braces.start()) + 1
        match = _PIECE.match(braces.string, braces.start())
        piece = match[0] if match else ""
        if _CONTROL_TAG.match(piece):
            raise ParseError(
                f'{path}: line {line}: unsupported tag "{piece}"; '
                "conditionals and loops are not supported"
            )
        raise ParseError(
            f'{path}: line {line}: invalid placeholder "{piece}"; '
            "use {{name}} for a variable, or \\{{ for literal braces"
        )


# Type checkers and subclasses see plain attributes.
for _field in ("variant", "model", "messages", "params"):
    setattr(Prompt, _field, _VersionField(_field))


class Needs(NamedTuple):
    """What a call must do to render a prompt."""

    is_chat: bool
    #: Whether `parts` fails, so the call must use `request`.
    needs_request: bool
    variables: set[str]
    placeholders: set[str]

    def are_met_by(self, other: Needs) -> bool:
        """Returns whether every call that meets the other needs also meets these."""
        return (
            self.is_chat == other.is_chat
            and self.needs_request <= other.needs_request
            and self.variables <= other.variables
            and self.placeholders <= other.placeholders
        )


def needs_of(value: Any) -> Needs | None:
    """Returns what an entry needs as a prompt, or None if no call can render it."""
    is_chat, probe = not isinstance(value, str), _Probe()
    try:
        prompt = Prompt._of_entry(value, "", "", None)
        (prompt._render if is_chat else prompt._render_text)(probe)
    except (ParseError, TypeError, RecursionError):
        return None
    needs_request = False
    if is_chat:
        try:
            prompt._render_parts(probe)
        except ParseError:
            needs_request = True
    return Needs(is_chat, needs_request, probe.variables, probe.placeholders)


def _syntax_problem(text: str) -> str | None:
    """Describes the first syntax in a text prompt that would reach the model unrendered."""
    if _FRONT_MATTER.match(text):
        return (
            "line 1: front matter would be sent to the model; "
            f"remove it, or convert the file (see {_GUIDE})"
        )
    offsets = [
        braces.start()
        for braces in _BRACES.finditer(text)
        if (not braces[2] or braces[3]) and not text.endswith("\\", 0, braces.start())
    ]
    for opening, closing in ("{%", "%}"), ("{#", "#}"):
        if 0 <= (offset := text.find(opening)) <= text.rfind(closing) - 2:
            offsets.append(offset)
    if not offsets:
        return None
    line = text.count("\n", 0, min(offsets)) + 1
    return (
        f"line {line}: unsupported template syntax; use {{{{name}}}} for a variable or \\{{{{ for "
        f"literal braces. For conditionals and loops, see {_GUIDE}"
    )


def _system_texts(path: str, message: dict[str, Any]) -> list[str]:
    """Returns a system message's strings. Other fields, such as `cache_control`, would be lost."""
    content: Any = message.get("content")
    parts = content if isinstance(content, list) else [{"type": "text", "text": content}]
    if len(message) == 2 and all(map(_is_text_part, parts)):
        return [part["text"] for part in parts]
    raise ParseError(f"{path}: a system message must contain only text")


def _is_text_part(part: Any) -> bool:
    text = part.get("text") if isinstance(part, dict) else None
    return isinstance(text, str) and part == {"type": "text", "text": text}


def _copy(value: Any, text: Callable[[str], str] | None = None) -> Any:
    """Deep-copies a value into plain lists and dicts, applying `text` to each string."""
    if isinstance(value, str):
        return value if text is None else text(value)
    if isinstance(value, (list, tuple)):
        return [_copy(item, text) for item in value]
    if isinstance(value, _MAPPINGS):
        return {name: _copy(item, text) for name, item in value.items()}
    return value


def _value(path: str, name: str, values: Mapping[str, Any]) -> Any:
    if name not in values:
        raise _missing_variable(path, name)
    return values[name]


def _missing_variable(path: str, name: str) -> WrongValues:
    error = WrongValues(f"{path}: missing value for variable {name}")
    error._missing = name
    return error


def _list(path: str, name: str, values: Mapping[str, Any]) -> list[Any]:
    if type(values) is _Probe:
        values.placeholders.add(name)
        return []
    value = _value(path, name, values)
    if isinstance(value, (list, tuple)) and not any(isinstance(i, _NOT_MESSAGES) for i in value):
        return [_copy(item) if isinstance(item, _MAPPINGS) else item for item in value]
    if value is _ANY:
        return []
    raise WrongValues(f"{path}: {name} must be a list of messages")


def _text(path: str, name: str, values: Mapping[str, Any]) -> str:
    if type(values) is _Probe:
        values.variables.add(name)
        return ""
    value = _value(path, name, values)
    if isinstance(value, str):
        return _json.plain(value)
    if isinstance(value, (int, float, Decimal)):
        return _json.dumps(value).decode()
    if value is _ANY:
        return ""
    raise WrongValues(f"{path}: {name} must be a string, number or boolean")
