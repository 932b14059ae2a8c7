"""Tables of SQLModel, in a module that a worker process can import."""

from pydantic import BaseModel
from sqlalchemy import NullPool
from sqlmodel import Field, Relationship, Session, SQLModel, create_engine

from holon_actors import flow, needs, resource


class Book(SQLModel, table=True):
    id: int | None = Field(default=None, primary_key=True)
    title: str
    author_id: int | None = Field(default=None, foreign_key="author.id")


class Author(SQLModel, table=True):
    id: int | None = Field(default=None, primary_key=True)
    books: list[Book] = Relationship()


class Title(BaseModel):
    title: str


class Shelf(BaseModel):
    books: list[Title]


@resource
def database_path() -> str:
    raise NotImplementedError("each test overrides the path")


@resource(scope="call")
def transaction(path=needs(database_path)):
    with Session(create_engine(f"sqlite:///{path}", poolclass=NullPool)) as db:
        yield db
        db.commit()


@flow
def book(number: int, *, db=needs(transaction)) -> Book:
    return db.get(Book, number)
