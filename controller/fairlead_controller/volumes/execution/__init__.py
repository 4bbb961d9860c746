"""Runs stored volume operations through their phases, and handles the directories that no operation covers."""
