"""The parts of ``Cache``."""
