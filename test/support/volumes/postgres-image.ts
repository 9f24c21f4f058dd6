import assert from 'node:assert/strict'
import { globSync } from 'node:fs'
import type { ImageContents } from '../docker/program-image.ts'

/** `PGDATA` of the image. */
export const postgresDataDir = '/var/lib/postgresql/data'

/**
 * An image of this machine's PostgreSQL, with the user `postgres`.
 *
 * @param entrypoint - The text of the script that it runs as root.
 * @param more - Further programs, and patterns of further paths.
 */
export function postgresImage(
  entrypoint: string,
  more: Pick<ImageContents, 'programs' | 'paths'>,
): ImageContents {
  const [root] = globSync('/usr/lib/postgresql/*')
  assert.ok(root, 'PostgreSQL is not installed')
  const share = root.replace('/lib/', '/share/')
  const programs = ['postgres', 'initdb', 'psql', 'pg_dump', 'pg_isready']
  return {
    programs: more.programs ?? [],
    binaries: [
      ...programs.map((name) => `${root}/bin/${name}`),
      ...['plpgsql', 'dict_snowball'].map((name) => `${root}/lib/${name}.so`),
    ],
    paths: globSync([
      `${share}/{*.*,timezonesets,extension/plpgsql*,tsearch_data/*.stop}`,
      '/usr/share/zoneinfo/UTC',
      ...(more.paths ?? []),
    ]),
    files: {
      '/entrypoint.sh': entrypoint,
      '/etc/passwd': 'root:x:0:0::/:/bin/sh\npostgres:x:999:65534::/:/bin/sh\n',
    },
    changes: [
      `ENV PATH=${root}/bin:/usr/bin:/bin PGDATA=${postgresDataDir}`,
      'CMD ["/entrypoint.sh"]',
    ],
  }
}
