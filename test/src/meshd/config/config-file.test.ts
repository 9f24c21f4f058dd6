import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { isFault } from '#mesh/base/mesh-error.ts'
import { readConfigFile } from '#meshd/config/config-file.ts'
import { parseConfig, parseDataDir } from '#meshd/config/config.ts'
import { productRoot } from '#platform/runtime/paths.ts'

const dir = mkdtempSync(join(tmpdir(), 'meshd-config-'))
const path = join(dir, 'config.yaml')
const missing = join(dir, 'missing.yaml')
after(() => rmSync(dir, { recursive: true }))

const sourcesOf = (flags = {}, env = {}) => ({ flags, env, prefersTextLog: false })

function read(text: string): Promise<Record<string, unknown>> {
  writeFileSync(path, text)
  return readConfigFile(sourcesOf({ config: path }))
}

test('the file overrides saved settings, and flags and variables override the file', async () => {
  const file = await read('port: 1\ngossip-port: 2\nname: 007\nlabel: a=b\ndata-dir: /srv\nsocket:')
  const given = sourcesOf({ port: '11' }, { MESHD_GOSSIP_PORT: '12' })
  const config = parseConfig({ ...given, file, saved: { name: 'saved', dataPathPort: '23' } })
  assert.deepEqual(
    [config.controlPort, config.gossipPort, config.name, config.dataPathPort, config.labels],
    [11, 12, '007', 23, { a: 'b' }],
  )
  assert.equal(parseDataDir({ ...given, file }), '/srv')
  // Only these are saved.
  assert.deepEqual(
    { ...config.inherited, ...config.explicit },
    { port: '11', gossipPort: '12', dataPathPort: '23' },
  )
})

test('the default file is optional, and is not read with --data-dir', async () => {
  writeFileSync(path, 'name: a')
  assert.deepEqual(await readConfigFile(sourcesOf(), path), { name: 'a' })
  assert.deepEqual(await readConfigFile(sourcesOf({ dataDir: '/srv' }), path), {})
  assert.deepEqual(await readConfigFile(sourcesOf(), missing), {})
  await assert.rejects(readConfigFile(sourcesOf({}, { MESHD_CONFIG: missing })), (error) =>
    isFault(error, 'config/invalid'),
  )
})

test('an error names the file and the key or line, and quotes no value', async () => {
  for (const [text, reason] of [
    ['datadir: /srv', /unknown setting datadir; did you mean data-dir/],
    ['port: http', /port: must be a number/],
    ['force-new-cluster: true', /one start only/],
    ['- name', /must have lines such as/],
    ['name: a\njoin: "SWMTKN-1-secret" b', /line 2: invalid YAML/],
  ] as const) {
    const error: unknown = await read(text).catch((thrown: unknown) => thrown)
    assert.ok(isFault(error, 'config/invalid'), text)
    const message = String(error.fault.reason)
    assert.match(message, reason)
    assert.ok(message.startsWith(path) && !message.includes('secret'), message)
  }
})

test('the packaged file sets nothing, and its examples are valid', async () => {
  const text = readFileSync(join(productRoot, 'tools/packaging/files/config.yaml'), 'utf8')
  assert.deepEqual(await read(text), {})
  const file = await read(text.replaceAll(/^#(?=\S| {2})/gm, ''))
  assert.deepEqual(parseConfig({ ...sourcesOf(), file }).labels, { zone: 'a' })
})
