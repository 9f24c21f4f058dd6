# Only `meshctl stack deploy` accepts these conditions. With them, a new version of the app starts
# only after its migration has succeeded.
services:
  migrate:
    depends_on:
      db: { condition: service_healthy }
  app:
    depends_on:
      migrate: { condition: service_completed_successfully }
  proxy:
    depends_on: [app]
