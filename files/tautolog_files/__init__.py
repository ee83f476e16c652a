"""Opens files as people save them. The broker, the checkers and the model checker all use it, so it imports none of them."""
