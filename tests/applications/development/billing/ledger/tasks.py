from celery import Celery

app = Celery("ledger")
app.config_from_object("django.conf:settings", namespace="CELERY")


@app.task
def remind(invoice: str) -> str:
    return f"Please pay invoice {invoice}."
