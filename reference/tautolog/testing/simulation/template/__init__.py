"""The template: a process that has imported pytest and the simulator, and forks the process of each simulated test.

It only saves time. A fork must be what a fresh `python -m pytest` would be after the same imports, so these rules hold:

1. The template imports only modules that each simulated test imports. They include no client library, no plugin and no
   code of the project, because a `conftest.py` may have to run before those. Only the project can add modules, in
   its setting `sim_preload`. The template runs no test, so no test can change it.
2. A process inherits its environment and its limits, and Python reads some of them only once. When those of the session
   have changed, the session starts a new template (`handle`).
3. A fresh process imports the simulator after the first `conftest.py` files. A fork gives up if these have changed what
   that import would get (`preloaded`).
4. If a fork ends for any reason before it is ready for its test, the session starts fresh processes from then on
   (`fresh`). So an error that the user sees is always that of a fresh process.
5. A suite may check that its tests leave no child process and no descriptor behind. So the template lives only from
   one simulated test to the next, and ends before the session runs another test or tears a fixture down (`handle`).
   It does not detach itself, because then no parent would count its CPU time, and in a container pytest may adopt it.

Only Linux has a template. On macOS, the system's libraries can crash in a fork, and fixtures use them, for example to
find a proxy. `__main__` is the program of the template.
"""
