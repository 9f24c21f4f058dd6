import assert from 'node:assert/strict'
import { test } from 'node:test'
import { choosePlatform, toBuilds } from '#clients/compose/stack/builds.ts'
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
    '--build-context=lib=/lib',
    '--build-context=base=docker-image://b',
    '--shm-size=1024',
    '--add-host=h:10.0.0.1',
    '--target=prod',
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

const nodeOf = (Architecture: string, Runtime: 'docker' | 'process' = 'docker') => ({
  Platform: { OS: 'linux', Architecture },
  Runtime,
})

test('a build is for the platform of most nodes, among those that the file allows', () => {
  const nodes = ['x86_64', 'aarch64', 'aarch64'].map((name) => nodeOf(name))
  assert.equal(choosePlatform([], nodes), 'linux/arm64')
  assert.equal(choosePlatform(['linux/s390x', 'linux/amd64/v2'], nodes), 'linux/amd64/v2')
  assert.equal(choosePlatform([], [nodeOf('x86_64', 'process')]), null)
})
