"""The Django application with a lifespan handler, because uvicorn skips exit handlers."""

from __future__ import annotations

from typing import Any

import shop
from django.core.asgi import get_asgi_application

django_application = get_asgi_application()


async def application(scope: Any, receive: Any, send: Any) -> None:
    if scope["type"] != "lifespan":
        await django_application(scope, receive, send)
        return
    await receive()
    await send({"type": "lifespan.startup.complete"})
    await receive()
    shop.close()
    await send({"type": "lifespan.shutdown.complete"})
