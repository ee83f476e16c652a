"""`python -m tools` renews the generated code and the generated pages. It takes a few seconds.

The slow generator has its own command: `python -m tools.models`.
"""

from tools import messages

if __name__ == "__main__":
    messages.main()

    from tools import pages  # only now, because the pages import the code that was just written

    pages.write(pages.render())
