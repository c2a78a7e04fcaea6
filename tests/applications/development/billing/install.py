"""Creates the collections and the first data. Every user has the password `recording`."""

import random

import django
from django.core.management import call_command


def install() -> None:
    from django.contrib.auth.models import User
    from ledger.models import Customer, Invoice, Line

    # The migration of `upkeep` is an accident, so it must not have run yet.
    call_command("migrate", run_syncdb=True, verbosity=0)
    call_command("migrate", "upkeep", "zero", fake=True, verbosity=0)

    User.objects.create_superuser("admin", "admin@office.example", "recording")
    for number in range(120):
        User.objects.create_user(f"clerk{number}", f"clerk{number}@office.example", "recording", is_staff=True)

    for number in range(30):
        customer = Customer.objects.create(
            name=f"Customer {number}", email=f"c{number}@mail.example", phone=f"555-01{number:02}"
        )
        invoices = Invoice.objects.bulk_create(Invoice(customer=customer) for _ in range(6))
        Line.objects.bulk_create(
            Line(invoice=invoice, text="Service", cents=random.randint(100, 9999)) for invoice in invoices * 3
        )


django.setup()
install()
