"""The model to which the admin's permissions and log entries for jobs belong. It has no table."""

from django.db import models


class _NoRows(models.Manager):
    """Keeps tools that read every model, such as `dumpdata`, from querying the database."""

    def get_queryset(self) -> models.QuerySet:
        return super().get_queryset().none()


class Job(models.Model):
    """Stands for a job in the admin. To query jobs, use `jobs`."""

    id = models.CharField(primary_key=True, max_length=255)
    objects = _NoRows()

    class Meta:
        """No migration creates a table."""

        managed = False
        base_manager_name = "objects"
        default_permissions = ("view", "change")

    def __str__(self) -> str:
        return str(self.id)
