// Handlers for `/mesh/settings`: every setting in effect, with the place where it is changed.
import * as z from 'zod'
import { isJsonObject, type Json } from '#mesh/base/json.ts'
import { addressPoolsOf } from '#manager/allocator/subnets.ts'
import { clusterOf, volumeMoveLimitLabel, type ClusterSettings } from '#model/cluster/cluster.ts'
import { storedEdgeSettings } from '#model/cluster/edge.ts'
import { defaultClusterSpec } from '#model/cluster/mesh-policy.ts'
import { challengeTypeFor, directoryOf, type AcmeSettings } from '#model/edge/acme-settings.ts'
import { defaultEdgeSettings, formatEntryPort, type EdgeSettings } from '#model/edge/settings.ts'
import { formatDuration } from '#model/formats/units.ts'
import { limitRows } from '#model/labels/ingress-options.ts'
import { nodesOf } from '#model/node.ts'
import type { ApiSetting, GivenSetting } from '#model/responses/settings.ts'
import { namespaceLabel } from '#model/docker.ts'
import { servicesOf, servingOf, type ServiceView } from '#model/service.ts'
import { plainSettingsOf } from '#model/edge/setting-rows.ts'
import { labelRowOf } from '#model/labels/mesh-labels.ts'
import type { ApiContext, ApiHandler } from '../server/api-context.ts'
import { sendJson } from '../server/request-context.ts'
import { sectionOf } from './swarm-spec.ts'

const givenSchema = z
  .array(
    z.object({
      Name: z.string().max(64),
      Value: z.string().max(65_536),
      Source: z.enum(['flag', 'variable', 'file', 'saved']),
      Place: z.string().max(4096),
    }),
  )
  .max(256)

const ownSettingsOf = ({ deps }: ApiContext): readonly GivenSetting[] =>
  deps.diagnostics.settings.given ?? []

/**
 * `GET /mesh/settings/self`: the settings that this node's daemon was given. Managers call it on
 * every node.
 */
export const reportSettings: ApiHandler<'GET /mesh/settings/self'> = (context, request) => {
  sendJson(request, 200, ownSettingsOf(context))
}

export const listSettings: ApiHandler<'GET /mesh/settings'> = async (context, request) => {
  context.requireManager()
  const { catalog } = await context.requestedView(request)
  const { reports, missing } = await context.fanOut.collect<readonly GivenSetting[]>({
    path: '/mesh/settings/self',
    schema: givenSchema,
    local: () => ownSettingsOf(context),
  })
  const cluster = clusterOf(catalog)
  const Settings = [
    ...(cluster === null ? [] : clusterRows(cluster)),
    ...edgeRows(storedEdgeSettings(catalog)),
    ...portRows(),
    ...byName(nodesOf(catalog)).flatMap(({ id, name }) =>
      (reports.get(id) ?? []).map((setting) => ({ Scope: `node ${name}`, ...setting })),
    ),
    ...byName(servicesOf(catalog)).flatMap(serviceRows),
  ]
  sendJson(request, 200, { Settings, Missing: missing })
}

const byName = <Item extends { readonly name: string }>(items: readonly Item[]): Item[] =>
  items.toSorted((left, right) => left.name.localeCompare(right.name))

/** A flag without its dashes, its value, and its default. */
type FlagValue = readonly [name: string, value: string | number | boolean, initial: unknown]

const flagRows = (Scope: string, command: string, flags: readonly FlagValue[]): ApiSetting[] =>
  flags.map(([Name, value, initial]) => ({
    Scope,
    Name,
    Value: String(value) || 'none',
    Source: value === initial ? 'default' : 'set',
    Place: `meshctl ${command} --${Name}`,
  }))

/**
 * Strips the user information, query and fragment from a URL, because they may hold credentials.
 */
const withoutCredentials = (url: string): string =>
  url.replace(/(?<=:\/\/)[^/]*@/, '').replace(/[?#].*/, '')

function clusterRows(cluster: ClusterSettings): ApiSetting[] {
  const { Spec, DataPathPort = 4789 } = cluster.body
  const { NodeCertExpiry, ExternalCAs } = sectionOf(Spec, 'CAConfig')
  const defaultExpiry = sectionOf(defaultClusterSpec, 'CAConfig')['NodeCertExpiry']
  const cas = ((ExternalCAs ?? []) as readonly { URL: string }[]).map(({ URL }) => URL)
  const moveLimit = sectionOf(Spec, 'Labels')[volumeMoveLimitLabel] as string | undefined
  const pools = addressPoolsOf(cluster.body)
  const defaultPools = addressPoolsOf(undefined)

  return [
    ...flagRows('cluster', 'cluster update', [
      ['autolock', cluster.isAutolocked, false],
      [
        'cert-expiry',
        formatDuration(Number(NodeCertExpiry ?? defaultExpiry)),
        formatDuration(Number(defaultExpiry)),
      ],
      ['dispatcher-heartbeat', formatDuration(cluster.heartbeatMs * 1e6), '5s'],
      ['external-ca', cas.map(withoutCredentials).join(','), ''],
      ['task-history-limit', cluster.taskHistoryLimit, 5],
    ]),
    ...flagRows('cluster', 'swarm init', [
      ['data-path-port', DataPathPort, 4789],
      ['default-addr-pool', pools.Pools.join(','), defaultPools.Pools.join(',')],
      ['default-addr-pool-mask-length', pools.SubnetSize, defaultPools.SubnetSize],
    ]),
    ...flagRows('cluster', 'cluster update', [
      ['allow-privileged', cluster.allowsPrivileged, false],
      ['rebalance', cluster.rebalances, false],
      ['volume-move-limit', moveLimit ?? '10g', '10g'],
      ['volume-placement', cluster.keepsVolumes ? 'home' : 'swarm', 'home'],
    ]),
  ]
}

const formatEntryPoints = ({ EntryPoints }: EdgeSettings): string[] =>
  EntryPoints.map((it) => `${it.Name}=${formatEntryPort(it)}`)

const edgeRow = (Name: string, Value: string, isSet: boolean, command: string): ApiSetting => ({
  Scope: 'edge',
  Name,
  Value,
  Source: isSet ? 'set' : 'default',
  Place: `meshctl edge ${command}`,
})

function edgeRows(edge: EdgeSettings): ApiSetting[] {
  const { AccessLogFormat, Limits = {} } = edge
  const serviceOptions = {
    'exposed-by-default': edge.ExposedByDefault,
    network: edge.Network,
    constraints: edge.ServiceConstraints,
  }
  const builtIn = formatEntryPoints(defaultEdgeSettings)

  return [
    edgeRow('enabled', String(edge.Enabled), edge.Enabled, edge.Enabled ? 'disable' : 'enable'),
    ...formatEntryPoints(edge).map((text) =>
      edgeRow('entrypoint', text, !builtIn.includes(text), 'update --entrypoint-add'),
    ),

    ...flagRows('edge', 'edge update', [
      ['constraint', edge.Constraints?.join(' && ') ?? '', ''],
      ...plainSettingsOf('switch').map(({ key, flag }): FlagValue => [
        flag,
        edge[key] ?? false,
        false,
      ]),
      ['trust', edge.Trust.join(','), ''],
      ['trust-proxy-protocol', (edge.ProxyProtocolTrust ?? []).join(','), ''],
      ['access-log', AccessLogFormat ?? '', ''],
      ...plainSettingsOf('text').map(({ key, flag }): FlagValue => [flag, edge[key] ?? '', '']),
      ['acme', edge.Acme !== undefined, false],
      ...(edge.Acme === undefined ? [] : acmeValues(edge.Acme)),
    ]),

    ...Object.entries(serviceOptions).map(([key, value = '']) =>
      edgeRow(`services.${key}`, String(value) || 'none', Boolean(value), 'update --services-opt'),
    ),
    ...[...limitRows].map(([name, { defaultValue }]) =>
      edgeRow(name, Limits[name] ?? defaultValue, name in Limits, 'update --limit'),
    ),

    ...(edge.Fallback
      ? [edgeRow('fallback', "the Swarm's Traefik", true, 'update --fallback-rm')]
      : []),
    ...(edge.TraefikReach?.Networks ?? []).map((name) => edgeRow('reach', name, true, 'import')),
    ...(edge.Reach ?? []).map((target) => edgeRow('reach', target, true, 'update --reach-add')),
    ...(edge.RuleSyntax ? [edgeRow('rule-syntax', edge.RuleSyntax, true, 'import')] : []),
    ...Object.entries(edge.EntryPointDefaults ?? {}).map(([name, defaults]) =>
      edgeRow(`entrypoint.${name}`, JSON.stringify(defaults), true, 'update --entrypoint-opt'),
    ),
    ...(edge.Aliases ?? []).map((it) =>
      edgeRow('alias', JSON.stringify(it), true, 'update --alias-add'),
    ),
    ...(edge.Containers ?? []).map((one) =>
      edgeRow('containers', JSON.stringify(one), true, 'update --containers-add'),
    ),

    // Only the names, because the definitions may hold hashes and tokens.
    ...entriesOf(edge.Dynamic).flatMap(([root, sections]) =>
      entriesOf(sections).flatMap(([section, objects]) =>
        entriesOf(objects).map(([name]) =>
          edgeRow(`${root}.${section}`, `${name}@file`, true, 'apply'),
        ),
      ),
    ),
  ]
}

const entriesOf = (value: Json | undefined): [string, Json | undefined][] =>
  isJsonObject(value) ? Object.entries(value) : []

function acmeValues(acme: AcmeSettings): FlagValue[] {
  const { Email = '', CaPem = '', Profile = '', Challenge, Dns } = acme
  const { Secret, Endpoint, Resolvers = [], DelayMs } = Dns ?? {}
  const options = [
    Secret && `secret=${Secret}`,
    Endpoint && `endpoint=${Endpoint}`,
    ...Resolvers.map((address) => `resolver=${address}`),
    DelayMs !== undefined && `delay=${formatDuration(DelayMs * 1e6)}`,
  ]
  const challenge = challengeTypeFor('', acme)
  return [
    ['acme-email', Email, ''],
    ['acme-directory', withoutCredentials(directoryOf(acme)), directoryOf({})],
    ['acme-ca', CaPem && 'own roots; see edge inspect', ''],
    ['acme-challenge', challenge, Challenge === undefined && challenge],
    ['acme-profile', Profile, ''],
    ['acme-eab-secret', acme.EabSecret ?? '', ''],
    ['acme-dns', Dns?.Provider ?? '', ''],
    ...options.flatMap((text): FlagValue[] => (text ? [['acme-dns-opt', text, '']] : [])),
  ]
}

/**
 * Returns a row for each default limit of HTTP ports, which applies where a port has no label for
 * it.
 */
function portRows(): ApiSetting[] {
  return [...limitRows].map(([Name, { defaultValue }]) => ({
    Scope: 'http ports',
    Name,
    Value: defaultValue,
    Source: 'default',
    Place: `label mesh.ingress.PORT.${Name}`,
  }))
}

/**
 * Matches the labels whose values are not listed. They are shell commands, which may hold a
 * password.
 */
const withheldLabel = /^mesh\.backup\.(?:dump|verify)$/

function shownValueOf(label: string, value: string): string {
  if (labelRowOf(label)?.isSecret) return '[hidden; see service inspect]'
  return withheldLabel.test(label) ? '[a command; see service inspect]' : value
}

/**
 * Returns a row for each `mesh.*` label of a service. During a canary, the labels of the stable
 * version come first, and then the canary's labels that differ.
 */
function serviceRows(service: ServiceView): ApiSetting[] {
  const stack = service.labels[namespaceLabel]
  const stable = servingOf(service).labels
  const changed = Object.entries(service.labels).filter(([name, value]) => stable[name] !== value)
  const rowsOf = (Scope: string, labels: readonly [string, string][]): ApiSetting[] =>
    labels
      .filter(([label]) => label.startsWith('mesh.'))
      .map(([Name, value]) => ({
        Scope,
        Name,
        Value: shownValueOf(Name, value),
        Source: 'label',
        Place: stack ? `the file of the stack ${stack}` : 'meshctl service update --label-add',
      }))
  return [
    ...rowsOf(`service ${service.name}`, Object.entries(stable)),
    ...rowsOf(`service ${service.name} (canary)`, changed),
  ]
}
