// Builds images from this machine's programs, because tests have no public registry.
import assert from 'node:assert/strict'
import { chmod, cp, mkdir, mkdtemp, rm, symlink, writeFile } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import which from 'which'
import { runProgram } from '../daemon.ts'
import type { EngineFixture, Machine } from './engine-fixture.ts'

/** What an image holds besides busybox. */
export interface ImageContents {
  /** Names on the PATH, or absolute paths. They go to `/usr/bin`, with their shared libraries. */
  readonly programs?: readonly string[]
  /** Files and folders that keep their path. The shared libraries of `binaries` are added too. */
  readonly paths?: readonly string[]
  readonly binaries?: readonly string[]
  /** Absolute path → text. These files are executable. */
  readonly files?: Readonly<Record<string, string>>
  /** Dockerfile instructions, as for `docker import --change`. */
  readonly changes?: readonly string[]
}

const accounts = {
  '/etc/passwd': 'root:x:0:0::/:/bin/sh\nnobody:x:65534:65534::/:/bin/sh\n',
  '/etc/group': 'root:x:0:\nnogroup:x:65534:\n',
}

/** Imports an image into the engines of `machines`; by default into all three. */
export async function importImage(
  fixture: EngineFixture,
  tag: string,
  contents: ImageContents,
  machines: readonly Machine[] = fixture.machines,
): Promise<void> {
  const { archive, flags } = await packImage(fixture.dir, contents)
  await Promise.all(
    machines.flatMap(({ engine }) => engine?.docker('import', ...flags, archive, tag) ?? []),
  )
  await rm(archive)
}

/** Writes the archive of an image into `dir`. Returns its path, and the flags for `docker import`. */
export async function packImage(
  dir: string,
  contents: ImageContents,
): Promise<{ archive: string; flags: string[] }> {
  const root = await mkdtemp(join(dir, 'image-'))
  const archive = `${root}.tar`
  await fillRoot(root, contents)
  await outputOf('tar', '-C', root, '-cf', archive, '.')
  await rm(root, { recursive: true })
  const changes = ['ENV PATH=/usr/bin:/bin', 'CMD ["sh"]', ...(contents.changes ?? [])]
  return { archive, flags: changes.flatMap((change) => ['--change', change]) }
}

async function fillRoot(root: string, contents: ImageContents): Promise<void> {
  const { programs = [], paths = [], binaries = [], files = {} } = contents
  const copy = (from: string, to = from): Promise<void> =>
    cp(from, join(root, to), { recursive: true, dereference: true })
  await chmod(root, 0o755)
  await mkdir(join(root, 'tmp'))
  await chmod(join(root, 'tmp'), 0o1777)
  await copy(await which('busybox'), '/bin/busybox')
  for (const applet of (await outputOf('busybox', '--list')).trim().split('\n')) {
    if (applet !== 'busybox') await symlink('busybox', join(root, 'bin', applet))
  }
  const executables = await Promise.all(programs.map((program) => which(program)))
  for (const path of executables) await copy(path, `/usr/bin/${basename(path)}`)
  // ldd exits with 1 for a static program, which needs no libraries.
  const { stdout } = await runProgram('ldd', [...executables, ...binaries])
  const libraries = stdout.match(/\/\S+(?= \(0x)/g) ?? []
  for (const path of new Set([...paths, ...binaries, ...libraries])) await copy(path)
  for (const [path, text] of Object.entries({ ...accounts, ...files })) {
    await mkdir(dirname(join(root, path)), { recursive: true })
    await writeFile(join(root, path), text, { mode: 0o755 })
  }
}

async function outputOf(program: string, ...args: string[]): Promise<string> {
  const { code, stdout, stderr } = await runProgram(program, args)
  assert.equal(code, 0, stderr)
  return stdout
}
