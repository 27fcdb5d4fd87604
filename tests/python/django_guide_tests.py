"""Runs inside the project that the Django guide sets up."""

from django.contrib import admin
from django.contrib.auth.models import User
from django.test import Client, TestCase, override_settings
from django.urls import path
from shop import views
from sojourn.django import SessionStore

urlpatterns = [
    path("admin/", admin.site.urls),
    path("devices", views.devices),
    path("out", views.log_out_elsewhere),
    path("delete", views.delete_account),
]


@override_settings(ROOT_URLCONF=__name__, PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"])
class GuideTests(TestCase):
    def test_admin_login_device_list_global_logout_and_erasure(self):
        User.objects.create_superuser("ada", password="test")
        laptop = Client(headers={"User-Agent": "laptop"})
        phone = Client(headers={"User-Agent": "phone"})
        for browser in (laptop, phone):
            browser.post("/admin/login/", {"username": "ada", "password": "test"})
            self.assertEqual(browser.get("/admin/").status_code, 200)
        self.assertCountEqual(laptop.get("/devices").json()["devices"], ["laptop", "phone"])
        self.assertEqual(laptop.post("/out").json(), {"pending": []})
        self.assertEqual(laptop.get("/admin/").status_code, 200)
        self.assertEqual(phone.get("/admin/").status_code, 302)
        key = laptop.cookies["sessionid"].value
        self.assertTrue(laptop.post("/delete").json()["receipt"])
        self.assertEqual(SessionStore(key).load(), {})
