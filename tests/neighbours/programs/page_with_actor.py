"""A page of Streamlit that defines its actor itself, and so again at each rerun."""

import streamlit as st

from holon_actors import Actor, blocking, handler


class DataOfRun:
    pass


class Visits(Actor):
    count = 0

    @handler
    def add(self, count: int) -> int:
        self.count += count
        return self.count


@st.cache_resource
def start_visits():
    return blocking.ActorSystem("page", ask_timeout=30).spawn(Visits)


data = DataOfRun()
st.text(start_visits().ask(Visits.add(1)))
