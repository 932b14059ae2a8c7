"""The pages of the shop. Each tenant has its own prefix."""

from django.urls import path
from django.views.generic import RedirectView
from shop import views

urlpatterns = [
    path("", RedirectView.as_view(url="/acme/")),
    path("<slug:slug>/", views.overview, name="overview"),
    path("<slug:slug>/orders", views.place_order),
    path("<slug:slug>/imports", views.start_import),
    path("<slug:slug>/imports/<job_id>", views.import_progress, name="import"),
    path("<slug:slug>/schedule", views.schedule_report),
    path("<slug:slug>/inbox", views.receive_webhook),
]
