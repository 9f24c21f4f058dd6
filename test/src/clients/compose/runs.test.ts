// What a deploy runs: default restart policies, awaited jobs, profiles, and the order of a stop.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { describeDefaultRestart } from '#clients/compose/stack/default-restart.ts'
import { describeAnonymous } from '#clients/compose/stack/deploy-notes.ts'
import { describePlan, planDeployment, type DeployedService } from '#clients/compose/stack/plan.ts'
import { Diagnostics } from '#clients/compose/syntax/diagnostics.ts'
import { dependsOnLabel, stopGroups } from '#model/dependencies.ts'
import { defaultRestartLabel, hasDefaultRestart } from '#model/default-restart.ts'
import { describeSpecChange } from '#model/spec-changes.ts'
import { isJob } from '#model/jobs/job.ts'
import { load, specOf, stackOf, withService, type CaseOptions } from './fixture.ts'

function plan(file: string, services: readonly DeployedService[] = [], options: CaseOptions = {}) {
  const state = { services, networks: [], data: [] }
  return planDeployment(stackOf(load(file, options)), state, { prunes: true }, new Diagnostics())
}

const deployed = (file: string, options: CaseOptions = {}): DeployedService[] =>
  plan(file, [], options).services.map(({ spec }) => ({ ID: spec.Name, Spec: spec }))

const conditionOf = (
  keys: string,
  before: readonly DeployedService[] = [],
  options: CaseOptions = {},
) =>
  plan(withService(keys), before, options).services[0]?.spec.TaskTemplate.RestartPolicy
    ?.Condition ?? 'any'

test('a new service completes with 0, unless its file shows that it keeps running', () => {
  assert.equal(conditionOf('user: a'), 'on-failure')
  assert.equal(conditionOf('labels: [traefik.enable=false]'), 'on-failure')
  for (const keys of [
    'restart: always',
    'ports: [80:80]',
    'deploy: {replicas: 1}',
    'labels: [traefik.enable=true]',
  ]) {
    assert.equal(conditionOf(keys), 'any', keys)
  }
  assert.equal(conditionOf('user: a', [], { isSwarmCompatible: true }), 'any')
})

test('a service that exists keeps its default policy', () => {
  const restarted = deployed(withService('user: a'), { isSwarmCompatible: true })
  assert.equal(conditionOf('user: b', restarted), 'any')
  assert.equal(plan(withService('user: a'), restarted).services[0]?.action, 'keep')

  const completing = deployed(withService('user: a'))
  assert.equal(plan(withService('user: a'), completing).services[0]?.action, 'keep')
  assert.equal(conditionOf('deploy: {labels: [a=b]}', completing), 'on-failure')
  assert.equal(conditionOf('restart: always', completing), 'any')
})

const changesOf = (keys: string, before: readonly DeployedService[]) =>
  plan(withService(keys), before).services[0]?.changes.map(describeSpecChange)

test('only a service that may be a script waits with its restarts, and one that exists keeps them', () => {
  const script = deployed(withService('user: a'))
  assert.ok(script.every(({ Spec }) => hasDefaultRestart(Spec)))
  const ending = '~ RestartPolicy.Condition: (default) → on-failure'
  assert.deepEqual(changesOf('user: a\nrestart: on-failure', script), [ending])
  assert.equal(changesOf('ports: [80:80]', script)?.includes(ending), false)

  // The meshctl of 1.4 has given the label another value.
  const earlier = script.map((it) => ({
    ...it,
    Spec: { ...it.Spec, Labels: { ...it.Spec.Labels, [defaultRestartLabel]: 'true' } },
  }))
  assert.equal(plan(withService('user: a'), earlier).services[0]?.action, 'keep')
  assert.ok(changesOf('ports: [80:80]', earlier)?.includes(ending))

  // The meshctl of 1.3 has made this spec of a file without `restart`.
  const existing = deployed(withService('user: a\nrestart: on-failure'))
  assert.deepEqual(changesOf('user: a', existing), [])
})

test('only the deploy that creates such a service names restart: always', () => {
  const file = withService('user: a')
  assert.match(describeDefaultRestart(plan(file).services) ?? '', /`restart: always`: s_a$/)
  assert.equal(describeDefaultRestart(plan(file, deployed(file)).services), null)
  assert.equal(describeDefaultRestart(plan(withService('restart: on-failure')).services), null)
})

test('a plan names a changed order by the key of the file', () => {
  const before = 'services: {b: {image: i}, a: {image: i}}'
  const after = 'services: {b: {image: i}, a: {image: i, depends_on: [b]}}'
  const lines = describePlan(plan(after, deployed(before)), { prunes: true })
  assert.deepEqual(lines.slice(-2), ['update service s_a', '  + depends_on'])
})

const pathsIn = (lines: string[]) => lines.map((line) => /s_a:(\S+):/.exec(line)?.[1])

test('only the deploy that begins to keep an anonymous volume names it', () => {
  const file = withService('volumes: [/data]')
  const stack = stackOf(load(file))
  const keeping = (...paths: string[]) =>
    deployed(file).map((it) => ({
      ...it,
      KeptPaths: paths.map((Path) => ({ Path, IsOfImage: true as const })),
    }))

  assert.deepEqual(pathsIn(describeAnonymous(stack, [])), ['/data'])
  assert.deepEqual(pathsIn(describeAnonymous(stack, keeping('/data'))), [])
  assert.deepEqual(pathsIn(describeAnonymous(stack, keeping('/data'), keeping('/data', '/db'))), [
    '/db',
  ])
})

const withProfile = `services:
  a: {image: i}
  tools: {image: i, profiles: [tools], depends_on: {a: {condition: service_completed_successfully}}}`

test('a service is a job also while the profile of the service that awaits it is inactive', () => {
  assert.ok(isJob(specOf(load(withProfile)).Mode))
})

test('a service of an inactive profile is no orphan', () => {
  const before = deployed(withProfile, { profiles: ['tools'] })
  assert.deepEqual(plan(withProfile, before).orphans, [])
  assert.equal(plan(withService('user: a'), before).orphans.length, 1)
})

const shop = (changed = ''): string =>
  `services:
  db: {image: db}
  migrate: {image: migrate, depends_on: [db]}
  app: {image: app, depends_on: {migrate: {condition: service_completed_successfully}}}
  proxy: {image: proxy, depends_on: [app]}
  report: {image: report, depends_on: [db], deploy: {mode: replicated-job}}
  other: {image: other}`.replace(`image: ${changed}`, (line) => (changed ? `${line}2` : line))

const actionsOf = (file: string, before: readonly DeployedService[]): string =>
  plan(file, before)
    .services.filter(({ action }) => action !== 'keep')
    .map(({ action, spec }) => `${action} ${spec.Name}`)
    .join(', ')

test('an awaited job runs again with each service before or after it', () => {
  const before = deployed(shop())
  assert.equal(actionsOf(shop(), before), '')
  assert.equal(actionsOf(shop('other'), before), 'update s_other')
  assert.equal(actionsOf(shop('db'), before), 'update s_db, rerun s_migrate')
  assert.equal(actionsOf(shop('app'), before), 'rerun s_migrate, update s_app')
  assert.equal(actionsOf(shop('proxy'), before), 'rerun s_migrate, update s_proxy')
  const withoutApp = before.filter(({ ID }) => ID !== 's_app')
  assert.equal(actionsOf(shop(), withoutApp), 'rerun s_migrate, create s_app')
})

test('the first deploy that records the order of a stop runs no job', () => {
  const before = deployed(shop()).map(({ ID, Spec }) => {
    const { [dependsOnLabel]: _order, ...Labels } = Spec.Labels ?? {}
    return { ID, Spec: { ...Spec, Labels } }
  })
  assert.equal(actionsOf(shop(), before), 'update s_app, update s_proxy')
})

const groupsOf = (services: readonly DeployedService[]): string[] =>
  stopGroups(services, ({ Spec }) => Spec).map((group) => group.map(({ ID }) => ID).join())

test('services stop before what they depend on, also through a service that does not stop', () => {
  const services = deployed(shop())
  assert.deepEqual(groupsOf(services), ['s_other,s_proxy,s_report', 's_app', 's_migrate', 's_db'])
  assert.deepEqual(groupsOf(services.filter(({ ID }) => /db|app/.test(ID))), ['s_app', 's_db'])
  assert.equal(groupsOf(deployed(shop(), { isSwarmCompatible: true })).length, 1)
})

const spec = (Name: string, stack: string, needs: string) => ({
  Name,
  Labels: { 'com.docker.stack.namespace': stack, [dependsOnLabel]: needs },
})

test('a cycle stops together, and a label cannot name a service of another stack', () => {
  assert.equal(stopGroups([spec('a', 's', 'b'), spec('b', 's', 'a')], (it) => it).length, 1)
  assert.equal(stopGroups([spec('a', 's', 'b'), spec('b', 't', '')], (it) => it).length, 1)
})

test('a tmpfs keeps its owner', () => {
  const loaded = load(withService('tmpfs: /run/app:uid=1000,gid=1001,mode=0700,exec'))
  assert.deepEqual(specOf(loaded).TaskTemplate.ContainerSpec.Mounts?.[0]?.TmpfsOptions, {
    Mode: 0o700,
    Options: [['uid', '1000'], ['gid', '1001'], ['exec']],
  })
  assert.deepEqual(loaded.warnings(), [])
})
