"""Draws requests from the schemas, and from what their fields mean.

A step is an API, a client, and its choices. A choice is an index into the values that a meaning offers, such as "the
end of the log". So a step keeps its sense when a shrinker removes earlier ones, and without choices it is the plainest
request of its API.

| module | job |
|---|---|
| `themes.py` | which clients take part in an example, and which step comes next |
| `choices.py` | prefers what the run has drawn least often, and avoids what has parted the states |
| `knowledge.py` | what the clients have learned from the reference's responses |
| `draw.py` | what a meaning can ask for |
| `meanings/`, `config_values.py` | the table of meanings |
| `filling.py` | turns a step into requests |
"""
