"""Evaluates each line of stdin, a JSON string of Python code, and prints its result or its error as JSON."""

import ast
import json
import sys
from typing import Any

import llm_config

variables: dict[str, Any] = dict(vars(llm_config))


def evaluate(code: str) -> object:
    module = ast.parse(code)
    result = module.body.pop() if isinstance(module.body[-1], ast.Expr) else None
    exec(compile(module, "<stdin>", "exec"), variables)
    return eval(ast.unparse(result), variables) if result else None


for line in sys.stdin:
    try:
        response = {"result": evaluate(json.loads(line))}
    except Exception as error:  # noqa: BLE001
        response = {"error": f"{type(error).__name__}: {error}"}
    print(json.dumps(response, default=lambda _: None), flush=True)
