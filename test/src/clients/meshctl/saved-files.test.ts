// Files as people save them give the result of a clean file, or a message that names the cause.
import assert from 'node:assert/strict'
import { mkdirSync, mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import { localFiles } from '#clients/meshctl/edge/config-files.ts'
import { parseConfig } from '#clients/meshctl/edge/dynamic-files.ts'
import { formatError, type CommandError } from '#clients/meshctl/session/command-error.ts'
import { readConfigFile } from '#meshd/config/config-file.ts'
import { parseS3Credentials } from '#model/backup/address.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'

type Files = Record<string, string | Buffer>

/** Runs `action` in a new working directory that has these files. */
async function inFolder<T>(files: Files, action: () => Promise<T>): Promise<T> {
  using folder = mkdtempDisposableSync(join(tmpdir(), 'saved-files-'))
  const before = process.cwd()
  process.chdir(folder.path)
  try {
    for (const [name, content] of Object.entries(files)) {
      mkdirSync(dirname(name), { recursive: true })
      writeFileSync(name, content)
    }
    return await action()
  } finally {
    process.chdir(before)
  }
}

const config = (files: Files, flags: string[] = [], env = {}) =>
  inFolder(files, () => meshctl('/absent', ['stack', 'config', ...flags, 'shop'], { env }))

const dynamicFile = (content: string | Buffer, name = 'dynamic.yaml') =>
  inFolder({ [name]: content }, async () => parseConfig(name, (await localFiles.read(name)) ?? ''))

const daemonFile = (content: string | Buffer) =>
  inFolder({ 'meshd.yaml': content }, () =>
    readConfigFile({ flags: {}, env: {}, prefersTextLog: false }, 'meshd.yaml'),
  )

const savedForms: Record<string, (text: string) => string | Buffer> = {
  CRLF: (text) => text.replaceAll('\n', '\r\n'),
  'lone CRs': (text) => text.replaceAll('\n', '\r'),
  'a byte order mark': (text) => `\uFEFF${text}`,
  'UTF-16LE': (text) => Buffer.from(`\uFEFF${text}`, 'utf16le'),
  'UTF-16BE': (text) => Buffer.from(`\uFEFF${text}`, 'utf16le').swap16(),
}
const undecodableForms: Record<string, (text: string) => Buffer> = {
  'Latin-1': (text) => Buffer.from(text, 'latin1'),
  'UTF-16 without a mark': (text) => Buffer.from(text, 'utf16le'),
}

const compose = `# Café
services:
  db:
    image: postgres:17
    environment: {PASSWORD: '\${PASSWORD:-changeme}'}
    ports: ['\${BIND:-0.0.0.0}:5432:5432']
`
const dotEnv = '# Café\nPASSWORD=sécret\nBIND=127.0.0.1\n'
const dynamic = '# Café\nhttp:\n  routers:\n    app:\n      rule: "Host(`a.test`)"\n'
const daemon = '# Café\nlog-level: debug\n'

for (const [form, save] of Object.entries(savedForms)) {
  test(`a file with ${form} is read as the clean file`, async () => {
    const clean = await config({ 'compose.yaml': compose, '.env': dotEnv })
    assert.match(clean.out, /PASSWORD: sécret[^]*127\.0\.0\.1/)
    const saved = await config({ 'compose.yaml': save(compose), '.env': save(dotEnv) })
    assert.equal(saved.out, clean.out, saved.err)

    const routers = { app: { rule: 'Host(`a.test`)' } }
    assert.deepEqual(await dynamicFile(save(dynamic)), { http: { routers } })
    assert.deepEqual(await daemonFile(save(daemon)), { logLevel: 'debug' })
  })
}

for (const [form, save] of Object.entries(undecodableForms)) {
  test(`a file in ${form} is refused with its cause`, async () => {
    for (const files of [{ 'compose.yaml': save(compose) }, { '.env': save(dotEnv) }]) {
      const { code, err } = await config({ 'compose.yaml': compose, ...files })
      assert.equal(code, 1)
      assert.match(err, /cannot read the file: .*save it as UTF-8/)
    }
    await assert.rejects(dynamicFile(save(dynamic)), (error: CommandError) =>
      formatError(error).includes('save it as UTF-8'),
    )
    await assert.rejects(daemonFile(save(daemon)), /save it as UTF-8/)
  })
}

test('a line of .env that cannot be read is an error, unless docker stack is followed', async () => {
  const files = { 'compose.yaml': compose, '.env': "PASSWORD='it's-secret'\n" }
  const { code, err } = await config(files)
  assert.equal(code, 1)
  assert.match(err, /^error: \.env:1: PASSWORD: the quote is not closed/)
  assert.doesNotMatch(err, /secret/)
  assert.equal((await config(files, ['--compat', 'swarm'])).code, 0)
})

test('a folder named .env is no env file', async () => {
  assert.equal((await config({ 'compose.yaml': compose, '.env/pyvenv.cfg': '' })).code, 0)
})

test('an env file decodes an octal escape', async () => {
  const { out } = await config({ 'compose.yaml': compose, '.env': 'PASSWORD="\\0101b"' })
  assert.match(out, /PASSWORD: Ab/)
})

const override = 'services: {db: {ports: !override ["127.0.0.1:5432:5432"]}}'

test('an override file stops a command without -c, which prints both commands', async () => {
  const files = { 'compose.yaml': compose, 'compose.override.yaml': override }
  const { code, err } = await config(files)
  assert.equal(code, 2)
  assert.match(err, /`meshctl stack config -c compose.yaml -c compose.override.yaml shop` includes/)
  assert.match(err, /`meshctl stack config -c compose.yaml shop` leaves it out/)
  assert.equal((await config(files, ['-c', 'compose.yaml'])).code, 0)
  assert.equal((await config(files, ['--compat', 'swarm'])).code, 0)
})

test('COMPOSE_FILE chooses the files, from the shell or from an env file', async () => {
  const files = { 'compose.yaml': compose, 'production.yaml': override }
  const both = 'compose.yaml:production.yaml'
  const results = [
    await config(files, [], { COMPOSE_FILE: both }),
    await config({ ...files, '.env': `COMPOSE_FILE=${both}` }),
    await config({ ...files, 'a.env': `COMPOSE_FILE=${both}` }, ['--env-file', 'a.env']),
    await config(files, [], { COMPOSE_FILE: both.replace(':', ';'), COMPOSE_PATH_SEPARATOR: ';' }),
  ]
  for (const { out, err } of results) assert.match(out, /127\.0\.0\.1/, err)

  const named = await config(files, ['-c', 'compose.yaml'], { COMPOSE_FILE: both })
  assert.doesNotMatch(named.out, /127\.0\.0\.1/)
})

test('the .env that names a file in another folder keeps its other variables', async () => {
  const files = { 'ops/stack.yaml': compose, '.env': `${dotEnv}COMPOSE_FILE=ops/stack.yaml` }
  assert.match((await config(files)).out, /PASSWORD: sécret/)
})

test('a dynamic file may have what Traefik accepts', async () => {
  assert.deepEqual(await dynamicFile('a:\n  rule: "b ||\n  c"'), { a: { rule: 'b || c' } })
  assert.deepEqual(await dynamicFile('a: "b"# the shop'), { a: 'b' })

  const aliases = Array.from({ length: 500 }, (_, at) => `r${at}: *web`).join('\n')
  assert.deepEqual((await dynamicFile(`web: &web [web]\n${aliases}`))['r499'], ['web'])

  const toml = await dynamicFile('priority = 9223372036854774807', 'dynamic.toml')
  assert.deepEqual(toml, { priority: '9223372036854774807' })
})

test('a parse error names its line, and quotes nothing of the file', async () => {
  const files = {
    'a.yaml': 'users: ["me:$apr1$hash"]\nrule: [a] "$apr1$hash"',
    'a.toml': 'users = ["me:$apr1$hash"]\nrule = ',
  }
  for (const [name, content] of Object.entries(files)) {
    await assert.rejects(dynamicFile(content, name), (error: CommandError) => {
      assert.match(formatError(error), /line 2: /)
      assert.doesNotMatch(formatError(error), /hash/)
      return true
    })
  }
})

test('a file that is nested too deeply is told the limit', async () => {
  for (const depth of [100, 20_000]) {
    const { err } = await config({ 'compose.yaml': `a: ${'['.repeat(depth)}${']'.repeat(depth)}` })
    assert.match(err, /nested more than 64 levels deep/)
  }
})

test('S3 credentials may have trailing comments', () => {
  const text = 'AWS_ACCESS_KEY_ID=id # the backup user\nAWS_SECRET_ACCESS_KEY="a#b" # 2027'
  assert.deepEqual(parseS3Credentials(text), {
    variables: { AWS_ACCESS_KEY_ID: 'id', AWS_SECRET_ACCESS_KEY: 'a#b' },
  })
})
