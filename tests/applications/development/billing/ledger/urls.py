from django.contrib import admin
from django.contrib.auth.models import User
from django.db.models import QuerySet
from django.http import HttpRequest
from django.urls import path

from . import tasks
from .models import Customer, Invoice, Line


def mark_paid(_admin: admin.ModelAdmin, _request: HttpRequest, invoices: QuerySet[Invoice]) -> None:
    for invoice in invoices:
        invoice.status = "paid"
        invoice.save()


def remind(_admin: admin.ModelAdmin, _request: HttpRequest, invoices: QuerySet[Invoice]) -> None:
    for invoice in invoices:
        # Celery would put the name of this machine into the message.
        tasks.remind.apply_async([str(invoice.pk)], headers={"origin": "web"})


def lock(_admin: admin.ModelAdmin, _request: HttpRequest, users: QuerySet[User]) -> None:
    for user in users.filter(is_superuser=False):
        user.set_unusable_password()
        user.save()


admin.site.register([Customer, Line])
admin.site.register(Invoice, actions=[mark_paid, remind])
admin.site.get_model_admin(User).actions = [lock]

urlpatterns = [path("admin/", admin.site.urls)]
