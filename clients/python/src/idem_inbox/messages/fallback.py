"""Attributes that a released class can gain without changing its subclasses."""
from collections.abc import Callable
from typing import Any, TypeVar, cast

T = TypeVar("T")


def fallback(value_of: Callable[[Any], T]) -> T:
    """Declares an attribute that applies only if a subclass does not provide that name.

    A plain class attribute would hide the key of Mixin in Record(Message, Mixin), bypass a
    subclass's __getattr__(), and become the default of a dataclass field with the same name.
    """
    return cast(T, _Fallback(value_of))


def prefer_mixins(subclass: type, base: type, *names: str) -> None:
    """For __init_subclass__(): keeps these members of base from hiding those of a later base.

    Unlike a fallback, they remain ordinary methods, which help() and mock's autospec need.
    """
    for name in names:
        first, *later = [kind for kind in subclass.__mro__ if name in vars(kind)]
        if later and first in base.__mro__:
            setattr(subclass, name, vars(later[0])[name])


class _Fallback:
    def __init__(self, value_of: Callable[[Any], object]) -> None:
        self._value_of = value_of

    def __set_name__(self, owner: Any, name: str) -> None:
        self._owner, self._name = owner, name

    def __get__(self, instance: object, kind: type) -> object:
        later_bases = super(self._owner, kind if instance is None else instance)
        try:
            return getattr(later_bases, self._name)
        except AttributeError:
            if instance is None or hasattr(kind, "__getattr__"):
                raise
        return self._value_of(instance)
