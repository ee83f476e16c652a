site_name: Tautolog
site_description: A message queue with Kafka's protocol, proved models and a property-tested reference broker
docs_dir: docs
use_directory_urls: false
theme:
  name: material
  font: false
  features: [navigation.sections]
markdown_extensions: [tables, toc, admonition, pymdownx.superfences]
plugins: [search, awesome-nav]
