"""Runs the window of the how-to, and closes it once it shows a text."""

import runpy

from PySide6.QtCore import QTimer
from PySide6.QtWidgets import QApplication


def read_window():
    (window,) = app.topLevelWidgets()
    if window.text():
        timer.stop()
        print(window.text())
        window.close()


app = QApplication([])
timer = QTimer(interval=10, timeout=read_window)
timer.start()
runpy.run_path("window.py")
