"""Tokens, certificates of a company, and the events that name their users."""
