"""Installs exactly the named packages with py-rattler. Arguments: CHANNEL PREFIX DOWNLOADS SPEC..."""

import asyncio
import os
import sys
from pathlib import Path

from rattler import Client, Config, Gateway, MatchSpec, install


async def main(channel: str, prefix: str, downloads: str, *specs: str) -> None:
    # Mirrors, proxies and certificates come from the settings that pixi and other programs on rattler share.
    client = Client.from_config(Config.load_from_default_locations("pixi"))
    gateway = Gateway(cache_dir=Path(downloads, "index"), client=client)
    wanted = [MatchSpec(spec) for spec in specs]
    found = await gateway.query([channel], ["linux-64"], wanted, recursive=False)
    records = [record for records in found for record in records]
    await install(records, prefix, cache_dir=Path(downloads), client=client, show_progress=False)


asyncio.run(main(*sys.argv[1:]))
# The library's threads can crash an interpreter that is shutting down.
os._exit(0)
