"""Makes dataclasses.replace() keep the constructor's arguments that are no fields."""
import inspect
from collections.abc import Callable
from dataclasses import InitVar, make_dataclass
from functools import lru_cache
from typing import Any


def keep_in_copies(kind: Any, **attributes: str) -> None:
    """Takes each argument's name, with the attribute that shows that an instance was given it.

    replace() copies init-only variables, which asdict() and equality leave out. Only instances
    declare them here, since subclasses would otherwise get them passed to __post_init__().
    """
    kind.__dataclass_fields__ = _Fields(kind.__dataclass_fields__, attributes)


@lru_cache
def _takes(constructor: Callable[..., None], name: str) -> bool:
    return name in inspect.signature(constructor).parameters


class _Fields(dict[str, Any]):
    def __init__(self, fields: dict[str, Any], attributes: dict[str, str]) -> None:
        super().__init__(fields)
        self._attributes = attributes
        self._variables = vars(make_dataclass(
            "Arguments", [(name, InitVar, None) for name in attributes]))["__dataclass_fields__"]

    def __get__(self, instance: object, kind: Any) -> dict[str, Any]:
        given = getattr(instance, "__dict__", {})
        return self | {name: self._variables[name] for name, attribute in self._attributes.items()
                       if attribute in given and _takes(kind.__init__, name)}
