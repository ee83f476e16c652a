"""Connects the blocking parts of the standard library to the simulated world. Each module has a function `install`.

They are called in the forked process of one seed, and nothing undoes them. So nothing is patched outside a simulated test.
"""
