"""The instances of the Express site, and their visitors."""

import json
import uuid
from dataclasses import asdict, dataclass

from tests.support.web import Response, fetch


@dataclass(frozen=True)
class Instance:
    """Uses connect-redis if it has `redis`, Sojourn's store if it has `url`, and switches if it has both."""

    port: int
    redis: str | None = None
    prefix: str = "sess:"
    url: str | None = None
    api_key: str | None = None
    namespace: str | None = None
    switch_at: str | None = None

    def get(self, path: str, cookie: str = "") -> Response:
        response = fetch(self.port, path, [("X-Instance", json.dumps(asdict(self))), ("Cookie", cookie)])
        assert response.status == 200, response.body[:600]
        return response


class Browser:
    """Logs in, and then keeps that session cookie whatever the site responds."""

    def __init__(self, instance: Instance, user: str) -> None:
        self.user = user
        self.oidc_sid = uuid.uuid4().hex
        response = instance.get(f"/login/{user}/{self.oidc_sid}")
        self.session_id: str = json.loads(response.body)
        self.cookie = response.headers["Set-Cookie"].split(";")[0]

    def is_logged_in(self, instance: Instance) -> bool:
        user = json.loads(instance.get("/me", self.cookie).body)
        assert user in (self.user, None)
        return user is not None
