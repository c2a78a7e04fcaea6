"""Alerta with its default plugins. Without SENTRY_DSN, it reports to nobody."""

import logging
import os

from alerta.app import create_app

app = create_app({"DATABASE_URL": os.environ["MONGO_URI"], "DELETE_EXPIRED_AFTER": 900, "DEFAULT_PAGE_SIZE": 1000})
logging.disable(logging.INFO)
# Alerta closes its one client after each request, so it cannot serve two at once.
app.run("127.0.0.1", int(os.environ["PORT"]), threaded=False)
