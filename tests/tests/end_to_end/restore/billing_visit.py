"""Serves the billing application, and uses it over HTTP: at the `source`, or on its masked `copy`."""

import sys
from http.cookiejar import CookieJar
from threading import Thread
from urllib.parse import urlencode
from urllib.request import HTTPCookieProcessor, ProxyHandler, build_opener
from wsgiref.simple_server import make_server

from django.apps import apps
from django.core.wsgi import get_wsgi_application

server = make_server("127.0.0.1", 0, get_wsgi_application())
Thread(target=server.serve_forever, daemon=True).start()


class Browser:
    def __init__(self, user: str, password: str) -> None:
        self.cookies = CookieJar()
        self.opener = build_opener(ProxyHandler({}), HTTPCookieProcessor(self.cookies))
        self.open("login")
        assert "Log out" in self.post("login", username=user, password=password, next="/admin/")

    def open(self, path: str, body: bytes | None = None) -> str:
        return self.opener.open(f"http://127.0.0.1:{server.server_port}/admin/{path}/", body).read().decode()

    def post(self, path: str, **form: object) -> str:
        token = next(cookie.value for cookie in self.cookies if cookie.name == "csrftoken")
        return self.open(path, urlencode(form | {"csrfmiddlewaretoken": token}).encode())


admin = Browser("admin", "recording")

if sys.argv[1] == "source":
    customer = apps.get_model("ledger.Customer").objects.first()
else:
    clerk = apps.get_model("auth.User").objects.filter(is_superuser=False).first()
    Browser(clerk.username, "staging")
    users = admin.open("auth/user")
    assert "@example.invalid" in users and "clerk" not in users

    # Django's log has the id of the edited customer as text.
    customer = apps.get_model("admin.LogEntry").objects.get().get_edited_object()
    assert customer.email.endswith("@example.invalid") and customer.invoice_set.count() == 6
    assert "Changed Phone" in admin.open(f"ledger/customer/{customer.pk}/history")
    assert "was added successfully" in admin.post("ledger/invoice/add", customer=customer.pk, status="open")

page = admin.post(f"ledger/customer/{customer.pk}/change", name=customer.name, email=customer.email, phone="555-0199")
assert "was changed successfully" in page
