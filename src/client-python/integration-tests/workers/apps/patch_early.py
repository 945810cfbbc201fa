"""A Gunicorn configuration file that patches the master process before it loads the application."""

from gevent import monkey

monkey.patch_all()
