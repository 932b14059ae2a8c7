from dataclasses import dataclass, field

from pydantic import SecretStr

from holon_actors import flow

try:
    from django.tasks import task
except ImportError:
    from django_tasks import task


@dataclass
class Account:
    user: str
    token: str = field(repr=False)


@flow
async def sync(account: Account) -> Account:
    return account


@flow
async def log_in(password: SecretStr) -> None:
    pass


@flow
async def reject(reason: str) -> None:
    raise ValueError(reason)


@task
def greet(name):
    return name
