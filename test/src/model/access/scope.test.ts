// A check that lists only some destinations must say what the whole derivation says.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '#mesh/base/random.ts'
import { Catalog } from '#mesh/catalog/catalog.ts'
import { plannedService, type AccessState } from '#model/access/access-state.ts'
import { bypassWarnings, findBypasses } from '#model/access/bypasses.ts'
import { checkAccess } from '#model/access/check/change-check.ts'
import { describeWayChange, diffWays } from '#model/access/changes.ts'
import { listWays, type DestinationFilter } from '#model/access/list-ways.ts'
import { scopeOfChange } from '#model/access/scope.ts'
import { compileServices } from '#model/cluster/edge.ts'
import { namespaceLabel, type ServiceSpec } from '#model/docker.ts'
import { defaultEdgeSettings } from '#model/edge/settings.ts'
import { deployLabel } from '#model/service.ts'
import { firstSeed } from '#test/support/failed-seeds.ts'
import { htpasswd, labelsOf } from '../edge/label-cases.ts'

const names = ['a_web', 'a_admin', 'b_web', 'b_admin', 'c_web']
const settings = { ...defaultEdgeSettings, Enabled: true }
const networks = ['proxy', 'back'].map((Name) => ({
  Id: Name,
  Name,
  Driver: 'overlay',
  Attachable: false,
}))

function randomSpec(Name: string, random: SeededRandom): ServiceSpec {
  const oneOf = <Option>(...options: Option[]) => options[random.below(options.length)] as Option
  const stack = Name === 'c_web' ? '' : Name.slice(0, 1)
  const router = oneOf(Name, 'same')
  const host = oneOf('a.test', 'a.test', 'b.test')

  const traefik = labelsOf(Name, {
    [`r.${router}.rule`]: `Host(\`${host}\`)${oneOf('', ' && PathPrefix(`/admin`)')}`,
    [`r.${router}.tls`]: 'true',
    [`r.${router}.middlewares`]: oneOf('', 'pw', 'pw'),
    [`r.${router}.service`]: oneOf(router, router, router, oneOf(...names)),
    [`s.${router}.loadbalancer.server.port`]: '80',
    'm.pw.basicauth.users': htpasswd,
  })
  const routes = oneOf(traefik, { 'mesh.route': `${host}${oneOf('', '/admin/public')}:80` })
  return {
    Name,
    Labels: {
      [namespaceLabel]: stack,
      ...routes,
      ...oneOf({}, { 'mesh.route.share-with': 'a,b' }),
    },
    TaskTemplate: { ContainerSpec: { Image: 'x' }, Networks: [{ Target: oneOf('proxy', 'back') }] },
    EndpointSpec: { Ports: oneOf([], [], [{ PublishedPort: 8080, TargetPort: 80 }]) },
  }
}

/** Returns a spec with a new image, and with at most one other part taken from `other`. */
function deployOf(spec: ServiceSpec, other: ServiceSpec, random: SeededRandom): ServiceSpec {
  const TaskTemplate = { ...spec.TaskTemplate, ContainerSpec: { Image: 'y' } }
  const part = (['Labels', 'TaskTemplate', 'EndpointSpec'] as const)[random.below(6)]
  return { ...spec, TaskTemplate, ...(part && { [part]: other[part] }) }
}

function stateOf(specs: readonly ServiceSpec[]): AccessState {
  const services = specs.map((spec) => plannedService(Catalog.empty, spec))
  return { services, networks, edge: compileServices(settings, services) }
}

function check(before: AccessState, after: AccessState, name: string, scope?: DestinationFilter) {
  const former = { ...before, ways: listWays(before, scope) }
  const next = { ...after, ways: listWays(after, scope) }
  const bypasses = findBypasses(next.ways, next.edge).filter(
    ({ destination }) => destination.name === name,
  )
  return {
    changes: diffWays(former.ways, next.ways).map(describeWayChange),
    risks: checkAccess(former, next, new Set([name])).risks.map(({ id }) => id),
    warnings: bypassWarnings(bypasses),
  }
}

test("a deploy's number and the order of labels neither compile the routes nor widen the check", () => {
  const random = new SeededRandom(1)
  const specs = names.map((each) => randomSpec(each, random))
  const before = stateOf(
    specs.map((it) => ({ ...it, Labels: { ...it.Labels, [deployLabel]: '7' } })),
  )
  const after = stateOf(
    specs.map((it) => ({
      ...it,
      Labels: Object.fromEntries(Object.entries(it.Labels ?? {}).toReversed()),
    })),
  )
  assert.equal(after.edge, before.edge)
  assert.deepEqual(listWays(after, scopeOfChange(before, after, new Set())), [])
})

test('the check of a deploy gives the same result in its scope as over all destinations', () => {
  const seen = new Set<string>()
  for (let seed = firstSeed; seed < firstSeed + 600; seed++) {
    const random = new SeededRandom(seed)
    const specs = names.map((each) => randomSpec(each, random))
    const name = names[random.below(names.length)] ?? assert.fail()
    const before = stateOf(specs)
    const after = stateOf(
      specs.map((it) => (it.Name === name ? deployOf(it, randomSpec(name, random), random) : it)),
    )

    const scope = scopeOfChange(before, after, new Set([name]))
    const whole = check(before, after, name)
    assert.deepEqual(check(before, after, name, scope), whole, `seed ${seed}`)

    const isNarrow = listWays(after, scope).length < listWays(after).length
    if (isNarrow && whole.warnings.length > 0) seen.add('a warning in a narrow scope')
    if (whole.risks.length > 0) seen.add('a risk')
  }
  assert.equal(seen.size, 2)
})
