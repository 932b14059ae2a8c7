"""Messages arrive while a handler runs the event loop, by "nest_asyncio" or in a dialog of "qt"."""

import asyncio
import sys

from holon_actors import Actor, ActorSystem


def show_dialog():
    from PySide6.QtCore import QTimer
    from PySide6.QtWidgets import QDialog

    dialog = QDialog()
    QTimer.singleShot(50, dialog.accept)
    dialog.exec()


class Panel(Actor):
    def receive(self, message, sender):
        if message == "first":
            asyncio.get_running_loop().call_soon(self.ref.tell, "second")
            if sys.argv[1] == "qt":
                show_dialog()
            else:
                asyncio.run(asyncio.sleep(0.05))
        print(message)
        return message


async def main():
    async with ActorSystem("desk", ask_timeout=30) as system:
        panel = system.spawn(Panel)
        for message in ("started", "first", "third"):
            await panel.ask(message)


if sys.argv[1] == "qt":
    import qasync
    from PySide6.QtWidgets import QApplication

    app = QApplication([])
    app.setQuitOnLastWindowClosed(False)
    asyncio.run(main(), loop_factory=qasync.QEventLoop)
else:
    import nest_asyncio2

    nest_asyncio2.apply()
    asyncio.run(main())
