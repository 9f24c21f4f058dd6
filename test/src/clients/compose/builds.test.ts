import assert from 'node:assert/strict'
import { test } from 'node:test'
import { toBuilds } from '#clients/compose/stack/builds.ts'
import { rankPlatforms } from '#clients/compose/stack/platforms.ts'
import { Diagnostics } from '#clients/compose/syntax/diagnostics.ts'
import { assertMessages, load, stackOf, withService, type CaseOptions } from './fixture.ts'

function buildsOf(texts: string | readonly string[], options: CaseOptions = {}) {
  const loaded = load(texts, { builds: true, ...options })
  assert.ok(loaded.project, loaded.errors().join('\n'))
  assert.deepEqual(loaded.warnings(), [])
  const diagnostics = new Diagnostics()
  const builds = toBuilds(loaded.project, diagnostics)
  const messages = [...diagnostics.errors, ...diagnostics.warnings].map(({ message }) => message)
  return { builds, messages }
}

test('a build takes effect only with --build, and an image without a name gets that of Compose', () => {
  assertMessages(load(withService('build: .')).warnings(), /build: ignored: add --build/)
  const { builds } = buildsOf('services: {Web: {build: ./web}, db: {image: postgres}}')
  assert.deepEqual(
    builds.map(({ args }) => args),
    [['--tag=s-web:latest', '/p/web']],
  )
})

test('the keys become flags, and a later file changes only those that it has', () => {
  const keys = 'context: web, dockerfile: ci/Dockerfile, args: {A: 1, E: ""}, no_cache: true'
  const more = 'additional_contexts: {lib: ../lib, base: "docker-image://b"}, shm_size: 1k'
  const { builds, messages } = buildsOf([
    withService(`build: {${keys}, ${more}, extra_hosts: {h: 10.0.0.1}, target: dev, ulimits: {}}`),
    'services: {a: {build: {target: prod, args: [B=2]}}}',
  ])
  assert.deepEqual(builds[0]?.args, [
    '--tag=i:latest',
    '--file=/p/web/ci/Dockerfile',
    '--build-arg=A=1',
    '--build-arg=E=',
    '--build-arg=B=2',
    '--no-cache=true',
    '--shm-size=1024',
    '--add-host=h:10.0.0.1',
    '--target=prod',
    '--build-context=lib=/lib',
    '--build-context=base=docker-image://b',
    '/p/web',
  ])
  assertMessages(messages, /its key ulimits is ignored/)
})

test('the value of a build secret and an inline Dockerfile stay out of the arguments', () => {
  const file = withService(
    'build: {dockerfile_inline: FROM x, secrets: [token, {source: key, target: id}]}',
    'secrets: {token: {environment: TOKEN}, key: {file: key.pem}}',
  )
  const [build] = buildsOf(file, { env: { TOKEN: 'hunter2' } }).builds
  assert.deepEqual(build?.args.slice(1, -1), [
    '--file=-',
    '--secret=id=token,env=MESH_BUILD_SECRET_0',
    '--secret=id=id,src=/p/key.pem',
  ])
  assert.deepEqual([build.input, build.env], ['FROM x', { MESH_BUILD_SECRET_0: 'hunter2' }])
})

test('a secret that only a build reads is not stored in the cluster', () => {
  const file = withService(
    'build: {secrets: [token, both]}\nsecrets: [both]',
    'secrets: {token: {content: a}, both: {content: b}}',
  )
  assert.deepEqual(
    stackOf(load(file)).data.map(({ name }) => name),
    ['s_both'],
  )
})

test('services share the build of an image, unless they define it differently', () => {
  const same = buildsOf(withService('build: .', '  b: {image: "i:latest", build: {context: .}}'))
  assert.deepEqual([same.builds.length, same.messages], [1, []])
  const differing = buildsOf(withService('build: .', '  b: {image: i, build: other}'))
  assertMessages(differing.messages, /another service builds i differently/)
})

const sshFlagsOf = (ssh: string) =>
  buildsOf(withService(`build: {context: web, ssh: ${ssh}}`), {
    env: { HOME: '/home/ann' },
  }).builds[0]?.args.slice(1, -1)

test('the paths of SSH keys start at the folder of the file, or at the home folder', () => {
  assert.deepEqual(sshFlagsOf('[default, "id=./key,/run/key", own=~/.ssh/key]'), [
    '--ssh=default',
    '--ssh=id=/p/key,/run/key',
    '--ssh=own=/home/ann/.ssh/key',
  ])
  assert.deepEqual(sshFlagsOf('{default: null, id: key}'), ['--ssh=default', '--ssh=id=/p/key'])
})

/** Returns the builds of services that are named like their images, each with one additional context. */
function buildsWithContexts(sources: Readonly<Record<string, string>>, more = '') {
  const services = Object.entries(sources).map(
    ([name, source]) =>
      `${name}: {image: ${name}, build: {additional_contexts: ["base=${source}"]${more}}}`,
  )
  return buildsOf(`services: {${services.join(', ')}, db: {image: postgres}}`)
}

test('a base is built first, whether the context names its service or its image', () => {
  const { builds, messages } = buildsWithContexts({
    a: 'service:b',
    b: 'docker-image://docker.io/library/c',
    c: 'docker-image://c',
  })
  assert.deepEqual(messages, [])
  assert.deepEqual(
    builds.map(({ image, bases, args }) => [image, bases, args.slice(1, -1)]),
    [
      ['c', [], ['--build-context=base=docker-image://c']],
      ['b', [{ context: 'base', image: 'c:latest' }], []],
      ['a', [{ context: 'base', image: 'b:latest' }], []],
    ],
  )
})

const messagesOf = (sources: Record<string, string>, more?: string) =>
  buildsWithContexts(sources, more).messages

test('a base that cannot be built first is an error', () => {
  assertMessages(messagesOf({ a: 'service:b', b: 'service:a' }), /cannot build a, b, .* a cycle/)
  assertMessages(messagesOf({ a: 'service:a' }), /a service that builds another image/)
  assertMessages(messagesOf({ a: 'service:db' }), /a service that builds another image/)
  assertMessages(messagesOf({ a: 'service:absent' }), /names no active service/)
  assertMessages(
    messagesOf({ a: 'service:b', b: '.' }, ', pull: true'),
    /pull would look for the base b/,
  )
})

const nodeOf = (Architecture: string, Runtime: 'docker' | 'process' = 'docker') => ({
  Platform: { OS: 'linux', Architecture },
  Runtime,
})

test('a build is for the platform of most nodes, among those that the file allows', () => {
  const nodes = ['x86_64', 'aarch64', 'aarch64'].map((name) => nodeOf(name))
  assert.deepEqual(rankPlatforms([], nodes), ['linux/arm64', 'linux/amd64'])
  assert.equal(rankPlatforms(['linux/s390x', 'linux/amd64/v2'], nodes)[0], 'linux/amd64/v2')
  assert.deepEqual(rankPlatforms([], [nodeOf('x86_64', 'process')]), [])
})
