"""Loads a Python program of examples/drivers."""
import contextlib
import importlib
import io
import os
import sys


def load(name):
    sys.path.append(os.environ["DRIVERS"])
    with contextlib.redirect_stdout(io.StringIO()):
        return importlib.import_module(name)
