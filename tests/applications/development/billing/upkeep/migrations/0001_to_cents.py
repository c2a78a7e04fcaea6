"""A mistake: the amounts are in cents already."""

from django.db import migrations
from django.db.models import F
from ledger.models import Line


def to_cents(_apps: object, _editor: object) -> None:
    Line.objects.update(cents=F("cents") * 100)


class Migration(migrations.Migration):
    operations = [migrations.RunPython(to_cents)]
