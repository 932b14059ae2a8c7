"""Injects the faults of a fault plan: their timing, the faults as values, and the object that
applies them.
"""
