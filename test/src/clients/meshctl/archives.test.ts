import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, readlinkSync } from 'node:fs'
import { linkSync, rmSync, statSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { test, type TestContext } from 'node:test'
import { pack as packEntries, type Header } from 'tar-stream'
import { extractFile, extractFolder, pack } from '#clients/meshctl/task-sessions/archives.ts'

const options = { keepsOwner: false, mode: 0o755 }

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
  const omitted = await extractFolder(Readable.from([archive]), join(dir, 'to'), options)
  assert.equal(omitted.length, 4)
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
  assert.deepEqual(await extractFolder(archive, to, options), [])
  assert.equal(readlinkSync(join(to, 'new/@sub/link')), '../own')
  assert.equal(statSync(join(to, 'new/same')).nlink, 2)
})
