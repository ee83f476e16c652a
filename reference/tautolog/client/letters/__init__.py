"""What an operator does with dead letters. The command and the console share it.

`states` knows which letters are open, and `marking` changes that. `sending_back` redrives letters that
`client/redriving.py` has checked, and asks `superseding` whether a later record has the key of one.
"""
