"""An application with Queryable Encryption. It encrypts explicitly, which a community server supports.

The arguments are a connection string, a namespace, and the steps to run. The patients have a common diagnosis, so a query for it
finds them all only if the state collections have counted them all.
"""

import sys

from bson.binary import STANDARD
from bson.codec_options import CodecOptions
from pymongo import MongoClient
from pymongo.encryption import Algorithm, AutoEncryptionOpts, ClientEncryption, QueryType

MASTER_KEY = {"local": {"key": bytes(range(96))}}
KEY_VAULT = "vault.keys"

uri, namespace, *steps = sys.argv[1:]
database_name, name = namespace.split(".", 1)
client = MongoClient(uri, auto_encryption_opts=AutoEncryptionOpts(MASTER_KEY, KEY_VAULT, bypass_query_analysis=True))
database = client[database_name]
encryption = ClientEncryption(MASTER_KEY, KEY_VAULT, MongoClient(uri), CodecOptions(uuid_representation=STANDARD))


def diagnosis(value="flu", **options):
    key = database[name].options()["encryptedFields"]["fields"][0]["keyId"]
    return encryption.encrypt(value, Algorithm.INDEXED, key, contention_factor=0, **options)


for step in steps:
    if step == "create":
        queries = {"queryType": "equality", "contention": 0}
        field = {"path": "diagnosis", "bsonType": "string", "keyId": None, "queries": queries}
        encryption.create_encrypted_collection(database, name, {"fields": [field]}, "local")
    elif step.startswith("insert="):
        database[name].insert_many([{"diagnosis": diagnosis()} for _ in range(int(step.removeprefix("insert=")))])
    elif step == "insert-other":
        # This gives a compaction work, without telling it of the common diagnosis.
        database[name].insert_one({"diagnosis": diagnosis("cold")})
    elif step == "compact":
        database.command("compactStructuredEncryptionData", name)
    elif step == "find":
        found = database[name].find({"diagnosis": diagnosis(query_type=QueryType.EQUALITY)})
        print(sum(patient["diagnosis"] == "flu" for patient in found))
    else:
        sys.exit(f"unknown step {step}")
