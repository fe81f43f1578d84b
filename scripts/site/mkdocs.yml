site_name: REITOS
docs_dir: ../../docs
site_dir: ../../build/site
use_directory_urls: false
exclude_docs: |
  meson.build
  __pycache__
hooks: [site_hooks.py]  # also makes the navigation
validation:
  absolute_links: warn
  anchors: warn
  unrecognized_links: warn
theme:
  name: material
  font: false  # the site loads nothing from other hosts
  features: [content.code.copy, navigation.footer, navigation.sections, navigation.tabs, search.highlight]
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default}
    - {media: "(prefers-color-scheme: dark)", scheme: slate}
extra_css: [site.css]
extra_javascript: [site.js]
plugins:
  - search:
      separator: '[^\w]+'
      fields: {title: {boost: 3}}  # by default, one word in any heading outranks a whole pasted message
markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - pymdownx.tabbed: {alternate_style: true}
  - toc:
      permalink: true
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}  # GitHub's anchors
