"""Django's admin site over customers and invoices. MONGO_URI names the server and the database."""

import os

from pymongo.uri_parser import parse_uri

MONGO_URI = os.environ["MONGO_URI"]
DATABASE = parse_uri(MONGO_URI)["database"]
DATABASES = {"default": {"ENGINE": "django_mongodb_backend", "HOST": MONGO_URI, "NAME": DATABASE}}
DEFAULT_AUTO_FIELD = "django_mongodb_backend.fields.ObjectIdAutoField"
# Django's own migrations have integer keys, so `migrate --run-syncdb` creates these collections instead.
MIGRATION_MODULES = {"admin": None, "auth": None, "contenttypes": None}

INSTALLED_APPS = [
    "contrib.Admin",
    "contrib.Auth",
    "contrib.ContentTypes",
    "django.contrib.sessions",
    "django.contrib.messages",
    "ledger",
    "upkeep",
]
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
]
PROCESSORS = [
    "django.template.context_processors.request",
    "django.contrib.auth.context_processors.auth",
    "django.contrib.messages.context_processors.messages",
]
TEMPLATES = [
    {
        "BACKEND": "django.template.backends.django.DjangoTemplates",
        "APP_DIRS": True,
        "OPTIONS": {"context_processors": PROCESSORS},
    }
]
ROOT_URLCONF = "ledger.urls"
STATIC_URL = "static/"
ALLOWED_HOSTS = ["127.0.0.1"]
SECRET_KEY = "only-for-recordings"
PASSWORD_HASHERS = ["django.contrib.auth.hashers.MD5PasswordHasher", "django.contrib.auth.hashers.PBKDF2PasswordHasher"]

CELERY_BROKER_URL = MONGO_URI
CELERY_RESULT_BACKEND = MONGO_URI
CELERY_WORKER_ENABLE_REMOTE_CONTROL = False
