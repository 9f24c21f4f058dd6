import assert from 'node:assert/strict'
import { test } from 'node:test'
import { expandTemplate, type TemplateContext } from '#model/container-template.ts'
import { assertMessages, load, serviceOf, specOf, stackOf, withService } from './fixture.ts'

test('a dot in a name becomes a dash, and the key stays the alias', () => {
  const loaded = load(
    withService(
      'depends_on: {db.init: {condition: service_completed_successfully}}',
      '  db.init: {image: i, networks: [back.end]}\nnetworks: {back.end: }',
    ),
  )
  const { networks, services } = stackOf(loaded)
  const [job, app] = services
  assert.deepEqual(
    networks.map(({ spec }) => spec?.Name),
    ['s_back-end', 's_default'],
  )
  assert.equal(job?.spec.Name, 's_db-init')
  assert.ok(job.spec.Mode?.ReplicatedJob)
  assert.deepEqual(job.spec.TaskTemplate.Networks, [{ Target: 's_back-end', Aliases: ['db.init'] }])
  assert.equal(app?.dependencies[0]?.service, 's_db-init')
  assert.match(loaded.warnings().join('\n'), /^1\.yml:5: .*named s_db-init/m)
  assert.match(loaded.warnings().join('\n'), /^1\.yml:6: .*named s_back-end/m)
})

const mistakes: [string, string, RegExp][] = [
  ['', '  b.c: {image: i}\n  b-c: {image: i}', /^1\.yml:6: .*would both be named s_b-c/],
  ['networks: [n.m, n-m]', 'networks: {n.m: , n-m: }', /would both be named s_n-m/],
  ['networks: [n]', 'networks: {n: {name: "n m"}}', /^1\.yml:5: networks\.n: name "n m" must/],
  ['', '  b: {build: .}', /needs an image.*deploy with --build/],
  ['', 'webserver: {}', /webserver: unknown key$/],
]
for (const [keys, topLevel, error] of mistakes) {
  test(`reports ${JSON.stringify(`${keys} ${topLevel}`)}`, () => {
    const loaded = load(withService(keys, topLevel))
    assert.equal(loaded.convert(), null)
    assertMessages(loaded.errors(), error)
  })
}

for (const value of ['Dear {{ user }}', '{{range .Items}}{{.}}{{end}}', '{{{{{hidden']) {
  test(`the variable ${value} arrives as written, except with --compat swarm`, () => {
    const file = withService(`environment: {V: "${value}"}`)
    const loaded = load(file)
    const [template = ''] = specOf(loaded).TaskTemplate.ContainerSpec.Env ?? []
    const context = { Service: { Labels: {} }, Node: { Platform: {} } } as TemplateContext
    assert.deepEqual(expandTemplate(template, context), { kind: 'text', text: `V=${value}` })
    assertMessages(loaded.warnings(), /^1\.yml:4: .*V is not a valid template, so .* as written$/)
    assert.equal(load(file, { isSwarmCompatible: true }).convert(), null)
  })
}

for (const [value, inCompose, inSwarm] of [
  ['pass{{1}}word', 'pass{{1}}word', 'pass1word'],
  ['Hello {{/* name */}}', 'Hello {{/* name */}}', 'Hello '],
  ['n{{.Task.Slot}}', 'n2', 'n2'],
  ['{{"{{"}}.Name}}', '{{.Name}}', '{{.Name}}'],
  ['{{`{{.Name}}`}}', '{{.Name}}', '{{.Name}}'],
]) {
  test(`the valid template ${value} arrives as ${inCompose}`, () => {
    const context = {
      Service: { Labels: {} },
      Node: { Platform: {} },
      Task: { Slot: '2' },
    } as TemplateContext
    const received = [false, true].map((isSwarmCompatible) => {
      const loaded = load(withService(`environment: {V: '${value}'}`), { isSwarmCompatible })
      const [template = ''] = specOf(loaded).TaskTemplate.ContainerSpec.Env ?? []
      return expandTemplate(template, context)
    })
    assert.deepEqual(
      received,
      [inCompose, inSwarm].map((it) => ({ kind: 'text', text: `V=${it}` })),
    )
  })
}

test('a build argument without a value takes that of the variable, or is left out', () => {
  const loaded = load(withService('build: {args: [SET, UNSET]}'), { env: { SET: '1' } })
  assert.deepEqual((serviceOf(loaded)['build'] as { args: unknown }).args, { SET: '1' })
})

test('the SELinux option of a named volume is printed, and does not reach the spec', () => {
  const loaded = load(withService('volumes: ["data:/d:Z"]', 'volumes: {data: }'))
  assert.deepEqual(serviceOf(loaded)['volumes'], [
    { type: 'volume', source: 'data', target: '/d', bind: { selinux: 'Z' }, volume: {} },
  ])
  assert.equal(specOf(loaded).TaskTemplate.ContainerSpec.Mounts?.[0]?.BindOptions, undefined)
})
