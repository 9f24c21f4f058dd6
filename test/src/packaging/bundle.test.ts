import assert from 'node:assert/strict'
import { globSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { writeBundle } from '../../../src/packaging/bundle.ts'
import { bundledPath, entrySources } from '../../../src/runtime/paths.ts'

const dir = mkdtempSync(join(tmpdir(), 'meshd-bundle-'))
before(() => writeBundle(dir))
after(() => rmSync(dir, { recursive: true }))

/** Returns those of some large libraries that a script loads at its start. */
function librariesOf(source: string): string[] {
  const files = new Set([bundledPath(source)])
  let code = ''
  for (const file of files) {
    const text = readFileSync(join(dir, file), 'utf8')
    for (const [, chunk] of text.matchAll(/^(?:import|.* from) "\.\/(.+)";$/gm))
      files.add(`lib/${chunk}`)
    code += text
  }
  // esbuild starts each module with a comment that names it.
  return ['commander', 'dockerode', 'libp2p', 'yaml'].filter((name) =>
    code.includes(`// node_modules/${name}/`),
  )
}

test('each script loads only the libraries that it uses', () => {
  assert.ok(librariesOf(entrySources.meshd).includes('libp2p'))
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

test('the licences of the bundled libraries are included', () => {
  const text = readFileSync(join(dir, 'THIRD-PARTY-LICENSES'), 'utf8')
  assert.match(text, /^== commander [\d.]+ MIT ==\n\n.*\n*Copyright/m)
  assert.match(text, /^== @libp2p\/gossipsub /m)
})
