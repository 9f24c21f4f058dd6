import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, statSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { test } from 'node:test'
import { tarStream, type ArchiveFile } from '#node/containers/whoami/whoami-image.ts'
import { isWhoami } from '#model/process-runtime.ts'

const archive = async (files: readonly ArchiveFile[]): Promise<Buffer> =>
  buffer(await tarStream(files))

test('tar(1) extracts contents, modes, long names and the targets of links', async (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'meshd-tar-'))
  t.after(() => rmSync(dir, { recursive: true }))
  const content = Buffer.alloc(1_000, 'x')
  writeFileSync(join(dir, 'source'), content)
  symlinkSync('source', join(dir, 'link'))
  const long = `${'deep/'.repeat(25)}name`
  const bytes = await archive([
    { path: 'a/run', content: { file: join(dir, 'link') }, isExecutable: true },
    { path: long, content: { bytes: Buffer.from('long') }, isExecutable: false },
    { path: 'empty', content: { bytes: Buffer.alloc(0) }, isExecutable: false },
  ])
  assert.equal(bytes.length % 512, 0)
  execFileSync('tar', ['-xf', '-', '-C', dir], { input: bytes })
  assert.deepEqual(readFileSync(join(dir, 'a/run')), content)
  assert.equal(statSync(join(dir, 'a/run')).mode & 0o777, 0o755)
  assert.equal(readFileSync(join(dir, long), 'utf8'), 'long')
  assert.equal(statSync(join(dir, 'empty')).size, 0)
})

test('the archive stream fails if a file is missing', async () => {
  const file: ArchiveFile = { path: 'a', content: { file: '/no/such/file' }, isExecutable: false }
  await assert.rejects(archive([file]), /ENOENT/)
})

test('recognises the built-in image by its exact name', () => {
  for (const image of ['meshd/whoami', 'meshd/whoami:latest']) assert.ok(isWhoami(image))
  assert.ok(isWhoami(`meshd/whoami:latest@sha256:${'0'.repeat(64)}`))
  for (const image of ['whoami', 'meshd/whoami:2', 'x/meshd/whoami']) assert.ok(!isWhoami(image))
})
