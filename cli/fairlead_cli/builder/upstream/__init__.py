"""Pulls upstream's images and downloads upstream's released binaries."""
