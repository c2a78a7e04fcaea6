"""Records what an application writes, with and without accidents."""
