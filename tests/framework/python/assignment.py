"""Assigns users to rollouts, independently of the SDKs under test."""

import hashlib


def receives_candidate(key: str, user: str, percent: int) -> bool:
    bucket = int.from_bytes(hashlib.sha256(f"{key}\0{user}".encode()).digest()[:4], "big") * 10_000 >> 32
    return bucket < percent * 100
