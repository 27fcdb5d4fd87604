"""django-allauth's user sessions on PostgreSQL. The arguments are the session engine, its middleware and a port."""

import sys
import unittest
import uuid

import django
from django.conf import settings
from django.contrib.auth import get_user_model
from django.core.management import call_command
from django.test import Client, override_settings

ENGINE, MIDDLEWARE, PORT = sys.argv[1:]
APPS = [f"django.contrib.{name}" for name in ("auth", "contenttypes", "sessions", "messages", "humanize")]

settings.configure(
    SECRET_KEY="test",
    ALLOWED_HOSTS=["testserver"],
    ROOT_URLCONF="allauth.urls",
    INSTALLED_APPS=[*APPS, "allauth", "allauth.account", "allauth.usersessions"],
    MIDDLEWARE=[
        MIDDLEWARE,
        "django.contrib.auth.middleware.AuthenticationMiddleware",
        "django.contrib.messages.middleware.MessageMiddleware",
        "allauth.account.middleware.AccountMiddleware",
        "allauth.usersessions.middleware.UserSessionsMiddleware",
    ],
    TEMPLATES=[{"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True}],
    DATABASES={
        "default": {
            "ENGINE": "django.db.backends.postgresql",
            "HOST": "127.0.0.1",
            "PORT": PORT,
            "NAME": "postgres",
            "USER": "site",
        }
    },
    PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],
    USERSESSIONS_TRACK_ACTIVITY=True,
    SESSION_ENGINE=ENGINE,
    SOJOURN={"TIMEOUT": 60},
)


class UserSessions(unittest.TestCase):
    def setUp(self) -> None:
        self.user = get_user_model().objects.create_user(uuid.uuid4().hex, password="old")
        self.laptop = Client()
        self.phone = Client()
        for browser in (self.laptop, self.phone):
            browser.post("/login/", {"login": self.user.username, "password": "old"})
        self.assert_logged_in(self.laptop, self.phone)

    def assert_logged_in(self, *browsers: Client) -> None:
        for browser in (self.laptop, self.phone):
            self.assertEqual(browser.get("/sessions/").status_code, 200 if browser in browsers else 302)
        listed = self.user.usersession_set.values_list("session_key", flat=True)
        self.assertCountEqual(listed, [browser.cookies["sessionid"].value for browser in browsers])

    def test_sign_out_other_sessions(self) -> None:
        self.laptop.post("/sessions/", {"sessions": [self.user.usersession_set.latest("pk").pk]})
        self.assert_logged_in(self.laptop)

    def test_password_change(self) -> None:
        self.laptop.post("/password/change/", {"oldpassword": "old", "password1": "changed", "password2": "changed"})
        self.assert_logged_in(self.laptop)

    def test_logout(self) -> None:
        self.laptop.post("/logout/")
        self.assert_logged_in(self.phone)

    @unittest.skipUnless(ENGINE == "sojourn.django", "Django's engines change the key of each session that is listed")
    def test_secret_key_rotation(self) -> None:
        with override_settings(SECRET_KEY="new", SECRET_KEY_FALLBACKS=["test"]):
            self.assert_logged_in(self.laptop, self.phone)


django.setup()
call_command("migrate", verbosity=0)
unittest.main(argv=sys.argv[:1])
