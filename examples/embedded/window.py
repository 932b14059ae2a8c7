"""Shows an actor's reply in a window of Qt. See docs/how-to/embed-actors.md."""

from meters import Meter
from PySide6.QtCore import Signal
from PySide6.QtWidgets import QApplication, QLabel

from holon_actors import blocking


class Window(QLabel):
    replied = Signal(object)

    def show_reply(self, future):
        self.setText(str(future.result()))


app = QApplication.instance() or QApplication([])
with blocking.ActorSystem("lab") as system:
    window = Window()
    window.replied.connect(window.show_reply)
    window.show()
    meter = system.spawn(Meter, dispatcher="thread")
    meter.ask_future(Meter.add(1)).add_done_callback(window.replied.emit)
    app.exec()
