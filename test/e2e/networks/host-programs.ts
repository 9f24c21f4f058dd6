// Runs this machine's programs in containers. Mounting them is much cheaper than importing an image
// of PostgreSQL or the docker CLI into three engines.
import { chmod, mkdtemp, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { EngineFixture } from '#test/support/docker/engine-fixture.ts'

/** A folder with a scenario's files, and the flags that give it to a busybox container. */
interface HostPrograms {
  readonly dir: string
  /** For `service create` and `docker run`. They mount the programs, and `dir` as `/files`. */
  readonly flags: readonly string[]
}

/** @param files - Name → text. The files are executable by every user. */
export async function mountHostPrograms(
  fixture: Pick<EngineFixture, 'dir'>,
  files: Readonly<Record<string, string>>,
): Promise<HostPrograms> {
  const dir = await mkdtemp(join(fixture.dir, 'files-'))
  await chmod(dir, 0o755)
  for (const [name, text] of Object.entries(files)) {
    await writeFile(join(dir, name), text, { mode: 0o755 })
  }
  const shared = ['/usr', '/lib', '/lib64', '/etc/passwd', '/etc/group'].map(
    (path) => `src=${path},dst=${path}`,
  )
  const mounts = [...shared, `src=${dir},dst=/files`].map(
    (it) => `--mount=type=bind,${it},readonly`,
  )
  return { dir, flags: [...mounts, '--env=PATH=/bin:/usr/local/bin:/usr/sbin:/usr/bin'] }
}

/** Returns the configuration of an nginx that runs in the foreground and has one `server` block. */
export const nginxConfig = (server: string, upstreams = ''): string => `
  daemon off; master_process off; user root root; pid /tmp/nginx.pid; error_log stderr;
  events {}
  http {
    access_log off;
    ${['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map((it) => `${it}_temp_path /tmp;`).join(' ')}
    ${upstreams}
    server { ${server} }
  }`

/** The command that runs the `nginx.conf` of `mountHostPrograms`. */
export const nginxCommand = ['nginx', '-e', 'stderr', '-c', '/files/nginx.conf']
