"""The loop of a driver in Python. README.md has its commands."""
import sys
import traceback
from concurrent.futures import ThreadPoolExecutor


def serve(commands, lost_claim=(), cancel=None):
    """Each command gets its argument, its block's handle, and a function for a new block."""
    kept = []

    def late(text, *_):
        with ThreadPoolExecutor() as threads:
            threads.submit(commands["sql"], text, kept.pop(), None).result()

    commands = {"keep": lambda _, handle, __: kept.append(handle), "late": late} | commands

    def run(handle):
        for line in sys.stdin:
            verb, _, argument = line.rstrip("\n").partition(" ")
            if verb == "return":
                return
            if verb in ("fail", "cancel"):
                raise cancel() if verb == "cancel" else ValueError("the work fails")
            if verb == "last":
                verb, _, argument = argument.partition(" ")
                commands[verb](argument, handle, block)
                return
            command, answer = commands[verb], "ok"
            argument = 2.0 ** 63 if argument == "rounded" else argument
            try:
                print("returned", command(argument, handle, block), file=sys.stderr)
            except Exception as error:
                traceback.print_exc()
                answer = "lost" if isinstance(error, lost_claim) else "error"
            print(answer, flush=True)

    def block(handle=None):
        print("inside", flush=True)
        run(handle)

    run(None)
