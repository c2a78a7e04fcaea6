"""Girder, with cheap password hashes."""

import functools
import os

import bcrypt
from girder.cli.serve import main

bcrypt.gensalt = functools.partial(bcrypt.gensalt, 4)
main(["--host", "127.0.0.1", "--port", os.environ["PORT"], "--database", os.environ["MONGO_URI"]])
