import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, readlinkSync } from 'node:fs'
import { linkSync, lstatSync, rmSync, statSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { test, type TestContext } from 'node:test'
import { pack as packEntries, type Header } from 'tar-stream'
import { extractFile, extractFolder, pack } from '#clients/meshctl/task-sessions/archives.ts'

const options = { keepsOwner: false, mode: 0o755, onSkip: assert.fail }

function makeFolder(context: TestContext): string {
  const dir = mkdtempSync(join(tmpdir(), 'archives-'))
  context.after(() => rmSync(dir, { recursive: true }))
  writeFileSync(join(dir, 'own'), 'mine')
  return dir
}

async function archiveOf(...headers: (Partial<Header> & { name: string })[]): Promise<Buffer> {
  const archive = packEntries()
  for (const header of headers) archive.entry(header, header.type ? '' : 'x'.repeat(2000))
  archive.finalize()
  return buffer(archive)
}

test('no entry of an archive leaves the destination', async (context) => {
  const dir = makeFolder(context)
  const archive = await archiveOf(
    { name: '../own' },
    { name: 'up', type: 'symlink', linkname: '..' },
    { name: 'root', type: 'symlink', linkname: dir },
    { name: 'hard', type: 'link', linkname: '../own' },
    { name: 'up/own' },
    { name: 'root/own' },
    { name: 'program', mode: 0o4755 },
  )
  const onSkip = context.mock.fn()
  await extractFolder(Readable.from([archive]), join(dir, 'to'), { ...options, onSkip })
  assert.equal(onSkip.mock.callCount(), 4)
  assert.deepEqual(
    [readdirSync(dir), readFileSync(join(dir, 'own'), 'utf8')],
    [['own', 'to'], 'mine'],
  )
  assert.equal(statSync(join(dir, 'to/program')).mode & 0o4000, 0)
})

test('a single file gets the chosen name, and a cut archive leaves the former file', async (context) => {
  const dir = makeFolder(context)
  const archive = await archiveOf({ name: 'own' }, { name: 'other' })
  await assert.rejects(
    extractFile(Readable.from([archive.subarray(0, 1024)]), join(dir, 'own'), options),
  )
  await extractFile(Readable.from([archive]), join(dir, 'chosen'), options)
  assert.deepEqual(
    [readdirSync(dir), readFileSync(join(dir, 'own'), 'utf8')],
    [['chosen', 'own'], 'mine'],
  )
})

test('a folder is packed under another name, with its links', async (context) => {
  const from = makeFolder(context)
  const to = makeFolder(context)
  mkdirSync(join(from, '@sub'))
  symlinkSync('../own', join(from, '@sub/link'))
  linkSync(join(from, 'own'), join(from, 'same'))
  const archive = pack(from, {
    name: 'new',
    isFolder: true,
    keepsOwner: false,
    onSkip: assert.fail,
  })
  await extractFolder(archive, to, options)
  assert.equal(readlinkSync(join(to, 'new/@sub/link')), '../own')
  assert.equal(statSync(join(to, 'new/same')).nlink, 2)
})

test('a link to a link is created, also by a second copy, unless it leads outside', async (context) => {
  const dir = makeFolder(context)
  const to = makeFolder(context)
  symlinkSync(dir, join(to, 'local'))
  const archive = await archiveOf(
    { name: 'libx.so.1.2' },
    { name: 'libx.so.1', type: 'symlink', linkname: 'libx.so.1.2' },
    { name: 'libx.so', type: 'symlink', linkname: 'libx.so.1' },
    { name: 'outside', type: 'symlink', linkname: 'local/own' },
  )
  for (let run = 0; run < 2; run++) {
    const skipped: string[] = []
    const onSkip = (path: string) => void skipped.push(path)
    await extractFolder(Readable.from([archive]), to, { ...options, onSkip })
    assert.deepEqual([readlinkSync(join(to, 'libx.so')), skipped], ['libx.so.1', ['outside']])
  }
})

test('modes are kept whatever the umask and the former file are', async (context) => {
  const to = makeFolder(context)
  const umask = process.umask(0o027)
  context.after(() => process.umask(umask))
  const archive = await archiveOf(
    { name: 'own', mode: 0o666 },
    { name: './', type: 'directory', mode: 0o1777 },
    { name: 'shared', type: 'directory', mode: 0o2775 },
    { name: 'shared/file', mode: 0o664 },
    { name: 'fixed', type: 'directory', mode: 0o555 },
  )
  const modeOf = (path: string) => (lstatSync(join(to, path)).mode & 0o7777).toString(8)

  await extractFolder(Readable.from([archive]), to, { ...options, mode: null })
  await extractFile(Readable.from([archive]), join(to, 'single'), options)
  const paths = ['.', 'own', 'shared', 'shared/file', 'fixed', 'single']
  assert.deepEqual(paths.map(modeOf), ['700', '666', '2775', '664', '555', '666'])

  await extractFolder(Readable.from([archive]), to, options)
  assert.deepEqual([modeOf('.'), process.umask(umask)], ['1777', 0o027])
})
