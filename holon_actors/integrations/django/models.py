"""The tables of the store are no models, but only an app with this module gets `post_migrate`."""
