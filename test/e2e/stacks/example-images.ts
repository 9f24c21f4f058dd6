// Stand-ins for the images `nginx` and `postgres`, made from this machine's programs.
import type { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { importImage, type ImageContents } from '#test/support/docker/program-image.ts'
import { postgresImage } from '#test/support/volumes/postgres-image.ts'

const nginx: ImageContents = {
  programs: ['nginx'],
  files: { '/var/lib/nginx/.keep': '', '/var/log/nginx/.keep': '', '/run/.keep': '' },
  changes: ['CMD ["nginx", "-g", "daemon off;"]'],
}

/** Like the entrypoint of the public image, it creates the database with the password in a file. */
const postgresEntrypoint = `#!/bin/sh -e
if [ "$(id -u)" = 0 ]; then
  chown postgres "$PGDATA" && chmod 700 "$PGDATA"
  exec su -p postgres -c "exec $0"
fi
if [ ! -f "$PGDATA/PG_VERSION" ]; then
  initdb --no-sync --no-locale -U postgres -A md5 --pwfile "$POSTGRES_PASSWORD_FILE"
  echo 'host all all all md5' >>"$PGDATA/pg_hba.conf"
fi
exec postgres -h '*' -k /tmp -F
`

/** The images of `docs/examples/notes`, by tag. */
export const exampleImages = (): Record<string, ImageContents> => ({
  'nginx:1': nginx,
  'postgres:17': postgresImage(postgresEntrypoint, {
    programs: ['perl'],
    paths: ['/usr/lib/*/perl-base'],
  }),
})

/** Imports the images of the example into all engines. */
export async function importExampleImages(fixture: EngineFixture): Promise<void> {
  const images = Object.entries(exampleImages())
  await Promise.all(images.map(([tag, contents]) => importImage(fixture, tag, contents)))
}
