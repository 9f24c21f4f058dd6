import assert from 'node:assert/strict'
import { globSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { writeBundle } from '../../../src/packaging/bundle.ts'
import { bundledPath, entrySources } from '../../../src/runtime/paths.ts'

const dir = mkdtempSync(join(tmpdir(), 'meshd-bundle-'))
const metafiles = await writeBundle(dir)
after(() => rmSync(dir, { recursive: true }))

/** Returns those of some large libraries that a script loads at its start. */
function librariesOf(source: string): string[] {
  const outputs = metafiles.get(source)?.outputs ?? {}
  const files = new Set(Object.keys(outputs).filter((file) => file.endsWith(bundledPath(source))))
  assert.equal(files.size, 1)
  const inputs: string[] = []
  for (const file of files) {
    for (const { kind, path } of outputs[file]?.imports ?? []) {
      if (kind === 'import-statement') files.add(path)
    }
    inputs.push(...Object.keys(outputs[file]?.inputs ?? {}))
  }
  const large = ['@grpc', 'commander', 'dockerode', 'libp2p', 'node-forge/lib/rsa', 'ssh2', 'yaml']
  return large.filter((name) => inputs.some((input) => input.includes(`node_modules/${name}`)))
}

test('each script loads only the libraries that it uses', () => {
  assert.deepEqual(librariesOf(entrySources.meshd), ['commander', 'dockerode', 'libp2p'])
  assert.deepEqual(librariesOf(entrySources.meshctl), ['commander'])
  for (const name of ['ingressMain', 'ingressWorker', 'socketRelay'] as const) {
    assert.deepEqual(librariesOf(entrySources[name]), [], name)
  }
})

test('a CommonJS library that is imported on demand has its named exports', async () => {
  const [chunk = ''] = globSync(join(dir, 'lib/tar-stream-*.js'))
  const { pack } = (await import(chunk)) as { pack: unknown }
  assert.equal(typeof pack, 'function')
})

test('node:cluster is not loaded lazily, because libp2p adds a listener to it', () => {
  const scripts = globSync(join(dir, 'lib/*.js')).map((file) => readFileSync(file, 'utf8'))
  const text = scripts.join('').replaceAll(/\\?\n/g, '')
  assert.ok(text.includes('module.exports=process.getBuiltinModule("node:cluster")'))
})

test('the licences of the bundled libraries are included', () => {
  const text = readFileSync(join(dir, 'THIRD-PARTY-LICENSES'), 'utf8')
  assert.match(text, /^== commander [\d.]+ MIT ==\n\n.*\n*Copyright/m)
  assert.match(text, /^== @libp2p\/gossipsub /m)
})
