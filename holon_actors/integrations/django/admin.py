"""Shows jobs in Django's admin, where staff can also cancel and resume them.

A *job* is one run of a durable flow, and is kept in Holon's *store*. The model `Job` has no table,
so `JobAdmin` replaces the list and the detail view with pages that `admin_jobs` reads from the
store. A user with the permission to change jobs may cancel and resume them, and sees their inputs
and results, like a user with a token in Holon's dashboard.
"""

from typing import Any

from django.contrib import admin, messages
from django.contrib.admin.utils import unquote
from django.core.exceptions import PermissionDenied
from django.http import HttpResponse, HttpResponseRedirect
from django.template.loader import render_to_string

from holon_actors.errors import HolonError
from holon_actors.integrations.django.models import Job

# The actions, each with the words that report it.
_DONE = {"cancel": "Cancellation requested", "resume": "Resumed"}


class JobAdmin(admin.ModelAdmin):
    """Reads the store instead of a table."""

    def has_add_permission(self, *_: Any, **__: Any) -> bool:
        """Jobs are neither added nor deleted here."""
        return False

    has_delete_permission = has_add_permission

    def get_object(self, _request: Any, object_id: str, *_: Any) -> Job:
        """Return a job without looking it up, because its history outlives it."""
        return Job(object_id)

    def changelist_view(self, request: Any, extra_context: Any = None) -> Any:
        """List jobs, or act on the checked ones."""
        return self._respond(request, None, extra_context)

    def change_view(self, request: Any, object_id: str, extra_context: Any = None) -> Any:
        """Show a job, or act on it."""
        return self._respond(request, unquote(object_id), extra_context)

    def _respond(self, request: Any, pk: str | None, extra_context: Any) -> Any:
        """Serve the page of the job `pk`, or the list if `pk` is None. A POST runs an action."""
        from holon_actors.integrations.django import admin_jobs  # noqa: PLC0415  # slow to import
        from holon_actors.jobs import JobNotFound  # noqa: PLC0415

        may_change = self.has_change_permission(request)
        if request.method == "POST" and may_change:
            pks = [pk] if pk else request.POST.getlist("_selected_action")
            self._act(request, pks)
            return HttpResponseRedirect(request.get_full_path())
        if request.method == "POST" or not self.has_view_or_change_permission(request):
            raise PermissionDenied
        request.current_app = self.admin_site.name
        context = self.admin_site.each_context(request) | (extra_context or {})
        context |= {"opts": self.opts, "pk": pk, "may_change": may_change, "query": request.GET}
        title = f"Job {pk}" if pk else "Jobs"
        context |= {"title": title, "subtitle": None}
        page = "job" if pk else "list"
        status = 200
        try:
            context |= admin_jobs.read_page(pk, request.GET, with_values=may_change)
        except HolonError as error:
            page = "base"
            status = 404 if isinstance(error, JobNotFound) else 503
            context["problem"] = str(error)
        html = render_to_string(f"admin/holon/job/{page}.html", context, request)
        return HttpResponse(html.encode(errors="backslashreplace"), status=status)

    def _act(self, request: Any, pks: list[str]) -> None:
        """Apply the posted action to the jobs `pks`, and show the user the outcome."""
        from holon_actors.durable import StoreUnavailable  # noqa: PLC0415
        from holon_actors.integrations.django import admin_jobs  # noqa: PLC0415

        action = request.POST.get("action")
        count = 0
        if action not in _DONE or not pks:
            self.message_user(request, "Select jobs and an action.", messages.WARNING)
            return
        for pk in dict.fromkeys(pks):
            try:
                admin_jobs.act(action, pk)
            except HolonError as error:
                self.message_user(request, str(error), messages.ERROR)
                if isinstance(error, StoreUnavailable):
                    break
            else:
                self.log_change(request, Job(pk), f"{_DONE[action]}.")
                count += 1
        if count:
            self.message_user(request, f"{_DONE[action]}: {count} of {len(pks)}.", messages.SUCCESS)


admin.site.register(Job, JobAdmin)
