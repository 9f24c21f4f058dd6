# Runs the proxy on a public server, and the app and its database at home. See ../../home-and-cloud.md.
x-at-home: &at-home
  deploy:
    placement:
      constraints: [node.labels.site==home]

services:
  proxy:
    deploy:
      labels:
        mesh.route: ${NOTES_HOST:-notes.example.com}:80
      placement:
        constraints: [node.labels.site==cloud]
  app: *at-home
  db: *at-home
  migrate: *at-home
  backup: *at-home
