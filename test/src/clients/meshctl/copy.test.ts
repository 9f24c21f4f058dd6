// `meshctl cp` against a task whose files are a local folder, which the system's `tar` packs.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { lstatSync, mkdirSync, mkdtempSync, readdirSync, readFileSync } from 'node:fs'
import { rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { PassThrough, Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { test, type TestContext } from 'node:test'
import type { TaskSession } from '#clients/api-client/task-session.ts'
import { formatError, toCommandError } from '#clients/meshctl/session/command-error.ts'
import { runCopy } from '#clients/meshctl/task-sessions/copy.ts'

const latin1 = (path: string) => Buffer.from(path, 'latin1')

function setUp(context: TestContext) {
  const dir = mkdtempSync(join(tmpdir(), 'copy-'))
  context.after(() => rmSync(dir, { recursive: true }))
  const task = join(dir, 'task')
  const here = join(dir, 'here')
  mkdirSync(join(task, 'folder/sub'), { recursive: true })
  mkdirSync(here)
  writeFileSync(join(task, 'folder/file'), 'new')

  const session: Pick<TaskSession, 'task' | 'stat' | 'read' | 'write'> = {
    task: { Name: 'web.1' } as TaskSession['task'],
    async stat(path) {
      const found = lstatSync(join(task, path), { throwIfNoEntry: false })
      if (found === undefined) return null
      return { Type: found.isDirectory() ? 'directory' : 'file', Mode: 0o755, LinkTarget: '' }
    },
    async *read(path) {
      const source = path.endsWith('/.') ? [join(task, path), '.'] : [task, `.${path}`]
      yield execFileSync('tar', ['-c', '-C', ...source])
    },
    async write(folder, archive) {
      execFileSync('tar', ['-x', '-C', join(task, folder)], {
        input: await buffer(archive),
        stdio: 'pipe',
      })
    },
  }

  /** Returns what the copy prints as errors. */
  async function copy(direction: 'download' | 'upload', remote: string, name: string) {
    let errors = ''
    const err = (text: string) => void (errors += text)
    const io = { err, input: () => Readable.from([]), output: () => new PassThrough() }
    await runCopy(direction, { io, session, remote, local: join(here, name), flags: {} }).catch(
      (error: unknown) => err(formatError(toCommandError(error))),
    )
    return errors
  }
  return { task, here, session, copy }
}

test('a download writes through a link, even if its target is missing', async (context) => {
  const { here, copy } = setUp(context)
  writeFileSync(join(here, 'old'), 'old')
  const links = { toOld: 'old', toLink: 'toNew', toNew: 'new', toFolder: 'folder', loop: 'loop' }
  for (const [name, target] of Object.entries(links)) symlinkSync(target, join(here, name))

  assert.equal(await copy('download', '/folder/file', 'toOld'), '')
  assert.equal(await copy('download', '/folder/file', 'toLink'), '')
  assert.equal(await copy('download', '/folder', 'toFolder'), '')
  assert.match(await copy('download', '/folder/file', 'loop'), /ELOOP/)
  for (const name of ['old', 'new', 'folder/file']) {
    assert.equal(readFileSync(join(here, name), 'utf8'), 'new')
  }
  assert.ok(Object.keys(links).every((name) => lstatSync(join(here, name)).isSymbolicLink()))
})

test('a download replaces no FIFO, and no link with a folder', async (context) => {
  const { here, copy } = setUp(context)
  execFileSync('mkfifo', [join(here, 'file')])
  symlinkSync('file', join(here, 'link'))
  assert.match(await copy('download', '/folder/file', 'file'), /a FIFO/)
  assert.match(await copy('download', '/folder/file', 'link'), /a FIFO/)
  assert.match(await copy('download', '/folder/file', '.'), /file" is no file/)
  assert.match(await copy('download', '/folder/.', '.'), /file" is no file/)
  assert.ok(lstatSync(join(here, 'file')).isFIFO())

  mkdirSync(join(here, 'folder'))
  symlinkSync('..', join(here, 'folder/sub'))
  assert.match(await copy('download', '/folder', '.'), /sub" is no folder/)
})

test('a name that is not UTF-8 fails the copy, and the rest arrives', async (context) => {
  const { task, here, copy } = setUp(context)
  for (const folder of [join(task, 'folder'), here]) {
    writeFileSync(latin1(`${folder}/caf\xe9.jpg`), '')
    writeFileSync(latin1(`${folder}/caf\xe8.jpg`), '')
    symlinkSync(latin1('caf\xe9.jpg'), join(folder, 'link'))
    writeFileSync(join(folder, 'café.jpg'), '')
  }

  const failure = /^error: copied all but [^,]+,[^,]+,[^,]+\nwhy: .*not UTF-8\ntry: .*tar/
  assert.match(await copy('upload', '/sent', '.'), failure)
  assert.deepEqual(readdirSync(join(task, 'sent')), ['café.jpg'])
  assert.match(await copy('download', '/folder', 'got'), failure)
  assert.deepEqual(readdirSync(join(here, 'got')), ['café.jpg', 'file', 'sub'])
  assert.match(await copy('download', '/folder/link', 'single'), /not UTF-8/)
})

test('an upload that leaves out a FIFO fails', async (context) => {
  const { here, copy } = setUp(context)
  execFileSync('mkfifo', [join(here, 'pipe')])
  assert.match(await copy('upload', '/sent', '.'), /^error: copied all but \S*pipe"\nwhy: .*FIFOs/)
})

test('an interrupted upload says that a file may be incomplete', async (context) => {
  const { session, copy } = setUp(context)
  session.write = () => Promise.reject(new Error('lost'))
  assert.match(await copy('upload', '/folder', '.'), /in "\/folder" may be incomplete\nerror: lost/)
})
