"""`python -m tools.models.pages` writes the long pages of the models for `make docs`. The repository does not keep them."""

from tautolog_spec.bugs import BUGS
from tautolog_spec.models.delivery.designs import DESIGNS
from tools import pages
from tools.models import model_page
from tools.models.delivery_page import delivery_page

if __name__ == "__main__":
    pages.write({**model_page.details(), "explanation/models/designs.md": delivery_page(DESIGNS, BUGS)})
