// Compares `meshctl stack config` with Compose 5 on generated projects. The generator leaves out
// the values that meshd reads as `docker stack` does; `docs/reference/compose.md` lists them.
import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import * as fc from '#test/support/fast-check.ts'
import { loadProject } from '#clients/compose/load.ts'
import { printProject } from '#clients/compose/project.ts'
import { Diagnostics, formatDiagnostic } from '#clients/compose/syntax/diagnostics.ts'
import { condaProgram } from '#test/support/conda-program.ts'
import { runProgram } from '#test/support/daemon.ts'

type Text = fc.Arbitrary<string>

const oneOf = (...texts: string[]): Text => fc.constantFrom(...texts)
const joined = (...parts: Text[]): Text => fc.tuple(...parts).map((texts) => texts.join(''))
const listOf = (item: Text): Text =>
  fc.uniqueArray(item, { minLength: 1, maxLength: 3 }).map((items) => `[${items.join(', ')}]`)

/** A flow mapping with some of these keys. With `tags`, a value may be reset or overridden. */
function mappingOf(keys: Record<string, Text>, tags: Text = oneOf(''), required = ''): Text {
  const entries = Object.entries(keys).map(([key, value]) => joined(oneOf(`${key}: `), tags, value))
  return fc
    .subarray(entries, { minLength: 1, maxLength: Math.min(entries.length, 12) })
    .chain((chosen) => fc.tuple(...chosen))
    .map((texts) => `{${required}${texts.join(', ')}}`)
}

const expression = oneOf(
  'x',
  ' ',
  '$$',
  '$SET ',
  '${SET}',
  '${FROM_FILE}',
  '${UNSET}',
  '${EMPTY:-d}',
  '${EMPTY-d}',
  '${UNSET:-${SET}}',
  '${SET:+y}',
  '${EMPTY+z}',
  '${SET:?no-value}',
  '${UNSET-a:-b}',
  '5$ ',
  '{{.Node.ID}}',
  '${UNSET:-$$a}',
)
const word = fc
  .array(expression, { minLength: 1, maxLength: 3 })
  .map((parts) => `'${parts.join('')}'`)
const scalar = fc.oneof(
  word,
  oneOf('0440', '1_000', '1.10', '1e6', '0x1F', '089', 'yes', 'true', '22:22', '-3'),
)
const pairs = fc.oneof(
  mappingOf({ A: scalar, B: scalar, SET: scalar }),
  listOf(oneOf('A=1', '"B=${SET}=x"', 'SET', 'C=')),
)
const duration = oneOf('90s', '1.5s', '1h', '2d', '250ms', '1m30s')
const size = oneOf('1g', '1.5G', '512m', '64MiB', '"1024"', '1kb')
const flag = oneOf('true', 'false', '"true"', '"${UNSET:-false}"')
const count = oneOf('0', '1', '3', '"2"')
const command = oneOf('a b', `'a "b c" d\\ e'`, '[a, "b c"]', '[]', '"a ${SET}"')
const rollout = mappingOf({
  parallelism: count,
  delay: duration,
  order: oneOf('start-first', 'stop-first'),
  max_failure_ratio: oneOf('0.5'),
})

const serviceKeys: Record<string, Text> = {
  user: word,
  command,
  entrypoint: command,
  environment: pairs,
  labels: pairs,
  env_file: oneOf(
    'vars.env',
    '[vars.env, {path: gone, required: false}]',
    '[{path: vars.env, format: raw}]',
  ),
  ports: listOf(
    oneOf(
      '80',
      '"81:80"',
      '"81:80/udp"',
      '"127.0.0.1:82:80"',
      '"[::1]:83:80"',
      '"90-91:90-91"',
      '"92-94:80"',
      '{target: 70, published: 71, mode: host}',
    ),
  ),
  // If one list mounts both `/a/` and `/a`, meshd takes the last entry. Compose's choice depends on earlier files.
  volumes: listOf(
    oneOf(
      '/anon',
      '"data:/a"',
      '"./x:/a/:ro"',
      '"../y:/b:rshared"',
      '"data:/c:nocopy"',
      '{type: tmpfs, target: /t, tmpfs: {size: 1m}}',
      '{type: bind, source: z, target: /d}',
    ),
  ).filter((list) => !(list.includes(':/a/:') && list.includes(':/a"'))),
  networks: oneOf(
    '[front]',
    '[front, back]',
    '{back: {aliases: [x]}}',
    '{back: {aliases: [y]}, default: }',
  ),
  secrets: listOf(
    oneOf('token', '{source: token, target: /t, mode: 0400}', '{source: outer, uid: "1"}'),
  ),
  configs: listOf(oneOf('inline', '{source: inline, target: /t, mode: "0440"}')),
  depends_on: oneOf('[db]', '{db: {condition: service_healthy}}'),
  dns: oneOf('1.1.1.1', '[1.1.1.1, 2.2.2.2]'),
  cap_add: listOf(oneOf('NET_ADMIN', 'CHOWN')),
  extra_hosts: oneOf('["a:1.1.1.1"]', '["b=::1"]', '{c: 2.2.2.2}'),
  healthcheck: mappingOf({ test: oneOf('a && b', '[CMD, a]'), interval: duration, retries: count }),
  logging: mappingOf({ driver: oneOf('a', 'b'), options: mappingOf({ x: oneOf('"1"'), y: word }) }),
  ulimits: oneOf('{nproc: 5}', '{nofile: {soft: 1, hard: 2}}'),
  sysctls: oneOf('{a.b: 1}', '[a.c=2]'),
  tmpfs: oneOf('/run', '[/run, /tmp]'),
  shm_size: size,
  stop_grace_period: duration,
  read_only: flag,
  init: flag,
  deploy: mappingOf({
    replicas: count,
    labels: pairs,
    update_config: rollout,
    rollback_config: rollout,
    resources: mappingOf({ limits: mappingOf({ cpus: oneOf('0.5', '"2"'), memory: size }) }),
    restart_policy: mappingOf({
      condition: oneOf('any', 'none'),
      delay: duration,
      max_attempts: count,
    }),
    placement: mappingOf({ constraints: listOf(oneOf('a==b', 'c!=d')) }),
  }),
}

const tags = oneOf('', '', '', '', '!override ', '!reset ')
const envLine = oneOf(
  'A=1',
  'B="x y" # c',
  "C='$SET'",
  'D=${A}x',
  'E=a#b',
  'F="a\\tb\\$c"',
  '# c',
  'SET',
  'G= ',
  'H=$SET',
)
const topLevel = `networks: {front: , back: {internal: true, name: named}}
volumes: {data: {labels: [a=b]}}
secrets: {token: {file: vars.env}, outer: {external: true}}
configs: {inline: {content: "a $$ \${SET}"}}`

const projects: fc.Arbitrary<Record<string, string>> = fc.record({
  'compose.yaml': joined(
    oneOf(
      'include: [sub/included.yaml]\nservices:\n  db: {image: db}\n  off: {image: i, profiles: [p]}\n  web: ',
    ),
    oneOf('image: i, ', 'image: i, extends: {file: sub/base.yaml, service: base}, ').chain(
      (first) => mappingOf(serviceKeys, oneOf(''), first),
    ),
    oneOf(`\n${topLevel}`),
  ),
  'override.yaml': joined(oneOf('services:\n  web: '), mappingOf(serviceKeys, tags)),
  'sub/base.yaml': joined(oneOf('services:\n  base: '), mappingOf(serviceKeys)),
  'sub/included.yaml': joined(
    oneOf('services:\n  extra: '),
    mappingOf(serviceKeys, oneOf(''), 'image: i, '),
  ),
  'vars.env': fc.array(envLine).map((lines) => lines.join('\n')),
  'sub/vars.env': oneOf('A=sub'),
  '.env': oneOf('FROM_FILE=parent', ''),
  'sub/.env': oneOf('FROM_FILE=sub'),
})

function readFile(path: string): Uint8Array | string {
  try {
    return readFileSync(path)
  } catch {
    return 'no such file'
  }
}

test('the loader prints what Compose prints', async (t) => {
  const compose = await condaProgram('docker-compose')
  const dir = mkdtempSync(join(tmpdir(), 'compose-'))
  t.after(() => rmSync(dir, { recursive: true }))
  mkdirSync(join(dir, 'sub'))
  const env = { SET: 'set', EMPTY: '' }
  const files = ['compose.yaml', 'override.yaml'].map((name) => join(dir, name))
  const numRuns = Number(process.env['COMPOSE_RUNS'] ?? 500)
  let comparedCount = 0
  const property = fc.property(projects, async (contents) => {
    for (const [name, text] of Object.entries(contents)) writeFileSync(join(dir, name), `${text}\n`)
    const args = ['-p', 'p', ...files.flatMap((file) => ['-f', file]), 'config', '--format', 'json']
    const reference = await runProgram(compose, args, { env })
    // Compose rejects some merges that meshd accepts, such as a repeated list item.
    if (reference.code !== 0) return
    const diagnostics = new Diagnostics()
    const project = loadProject(
      { files, name: 'p', workingDirectory: dirname(dir), env, readFile },
      diagnostics,
    )
    assert.ok(project, diagnostics.errors.map((each) => formatDiagnostic(each)).join('\n'))
    assert.deepEqual(printProject(project), JSON.parse(reference.stdout))
    comparedCount++
  })
  await fc.assert(property, { numRuns, endOnFailure: true })
  assert.ok(comparedCount > numRuns * 0.8, `Compose accepted only ${comparedCount} projects`)
})
