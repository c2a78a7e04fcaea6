"""Eve's REST API over the records of a clinic. It keeps versions of the patients."""

import logging
import os

from eve import Eve

TEXT = {"type": "string"}
DOMAIN = {
    "patients": {"schema": {"name": TEXT, "doctor": TEXT, "note": TEXT}, "versioning": True},
    "visits": {"schema": {"room": TEXT, "status": TEXT, "day": {"type": "integer"}}},
    "notifications": {"schema": {"text": TEXT, "read": {"type": "boolean", "default": False}}},
}
SETTINGS = {
    "MONGO_URI": os.environ["MONGO_URI"],
    "DOMAIN": DOMAIN,
    "RESOURCE_METHODS": ["GET", "POST", "DELETE"],
    "ITEM_METHODS": ["GET", "PATCH", "PUT", "DELETE"],
    "ENFORCE_IF_MATCH": False,
}

logging.disable(logging.INFO)
Eve(settings=SETTINGS).run("127.0.0.1", int(os.environ["PORT"]))
