"""Keeps an actor across the reruns of Streamlit. See docs/how-to/embed-actors.md."""

import streamlit as st
from meters import Meter

from holon_actors import blocking


@st.cache_resource
def start_meter():
    return blocking.ActorSystem("page", ask_timeout=30).spawn(Meter, dispatcher="process")


st.text(start_meter().ask(Meter.add(1)))
