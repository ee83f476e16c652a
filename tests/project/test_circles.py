"""No modules import each other in a circle. The contracts of import-linter compare only whole packages."""

import grimp
import networkx as nx


def test_no_circles_also_in_functions_or_behind_type_checking():
    graph = grimp.build_graph("tautolog", "tautolog_checkers", "tautolog_spec", "tautolog_modelcheck", cache_dir=None)
    edges = [(module, other) for module in graph.modules for other in graph.find_modules_directly_imported_by(module)]
    assert len(edges) > 1000
    assert [sorted(circle) for circle in nx.strongly_connected_components(nx.DiGraph(edges)) if len(circle) > 1] == []
