// The table of the edge's settings. The plain flags of `edge update`, their rows in `cluster settings`,
// the fields of `edge inspect` and the version guard are derived from it.
import { isOlderRelease } from '#mesh/base/version-skew.ts'
import type { EdgeSettings } from './settings.ts'

/** The value of each kind of plain setting, which is a setting that stores its flag's value as it is. */
interface PlainValues {
  readonly switch: boolean
  readonly text: string
}

type PlainKind = keyof PlainValues

/** The kind of plain setting that fits a value, or `never`. */
type PlainKindOf<Value> = boolean extends Value ? 'switch' : string extends Value ? 'text' : never

/**
 * Describes one setting. `flag` is the flag of `edge update` that sets it, without the dashes, or null if
 * another command sets it. A `custom` setting has its own code to parse and to list it.
 */
type EdgeSettingRow<Value> = {
  /** The first minor release that knows the setting. `0.6` also stands for earlier releases. */
  readonly since: `${number}.${number}`
} & (
  | { readonly kind: PlainKindOf<Value>; readonly flag: string }
  | { readonly kind: 'custom'; readonly flag: string | null }
)

/** One row for each key of `EdgeSettings`. A key without a row does not compile. */
export const edgeSettingRows: {
  readonly [Key in keyof EdgeSettings]-?: EdgeSettingRow<EdgeSettings[Key]>
} = {
  Enabled: { kind: 'custom', flag: null, since: '0.6' },
  EntryPoints: { kind: 'custom', flag: 'entrypoint-add', since: '0.6' },
  Constraints: { kind: 'custom', flag: 'constraint', since: '0.6' },
  RedirectHttps: { kind: 'switch', flag: 'redirect-https', since: '0.6' },
  TlsDefault: { kind: 'switch', flag: 'tls-default', since: '0.6' },
  ExposedByDefault: { kind: 'switch', flag: 'exposed-by-default', since: '0.6' },
  InsecureSkipVerify: { kind: 'switch', flag: 'insecure-skip-verify', since: '0.6' },
  Trust: { kind: 'custom', flag: 'trust', since: '0.6' },
  ProxyProtocolTrust: { kind: 'custom', flag: 'trust-proxy-protocol', since: '0.8' },
  AccessLogEvery: { kind: 'custom', flag: 'access-log', since: '0.6' },
  AccessLogFormat: { kind: 'custom', flag: 'access-log', since: '0.7' },
  Limits: { kind: 'custom', flag: 'limit', since: '0.6' },
  Network: { kind: 'text', flag: 'network', since: '0.6' },
  IsNetworkLimit: { kind: 'custom', flag: null, since: '0.9' },
  TraefikReach: { kind: 'custom', flag: null, since: '0.9' },
  Reach: { kind: 'custom', flag: 'reach-add', since: '0.9' },
  PingEntryPoint: { kind: 'text', flag: 'ping', since: '0.6' },
  Containers: { kind: 'custom', flag: 'containers-add', since: '0.8' },
  Aliases: { kind: 'custom', flag: 'alias-add', since: '0.9' },
  Acme: { kind: 'custom', flag: 'acme', since: '0.6' },
  Dynamic: { kind: 'custom', flag: null, since: '0.6' },
  UnappliedPath: { kind: 'custom', flag: null, since: '0.9' },
  EntryPointDefaults: { kind: 'custom', flag: 'entrypoint-opt', since: '0.8' },
  DefaultRule: { kind: 'text', flag: 'default-rule', since: '0.8' },
  ServiceConstraints: { kind: 'text', flag: 'service-constraints', since: '0.8' },
  RuleSyntax: { kind: 'custom', flag: null, since: '0.8' },
  TraefikLabels: { kind: 'custom', flag: null, since: '0.8' },
  ImportDigests: { kind: 'custom', flag: null, since: '0.9' },
  Switch: { kind: 'custom', flag: null, since: '0.9' },
  Fallback: { kind: 'custom', flag: null, since: '0.8' },
  Bindings: { kind: 'custom', flag: 'binding-rm', since: '0.9' },
}

/** All keys of `EdgeSettings`, in the order of the table. */
export const edgeSettingKeys = Object.keys(edgeSettingRows) as readonly (keyof EdgeSettings)[]

/** The keys of the settings whose values have this type. */
type KeyWithValue<Value> = {
  [Key in keyof EdgeSettings]-?: Value extends EdgeSettings[Key] ? Key : never
}[keyof EdgeSettings]

/** Lists the plain settings of one kind, each with its flag. */
export function plainSettingsOf<Kind extends PlainKind>(
  kind: Kind,
): { readonly key: KeyWithValue<PlainValues[Kind]>; readonly flag: string }[] {
  return edgeSettingKeys.flatMap((key) => {
    const row = edgeSettingRows[key]
    if (row.kind === 'custom' || row.kind !== kind) return []
    return { key: key as KeyWithValue<PlainValues[Kind]>, flag: row.flag }
  })
}

/** The first release whose settings get a version guard. Every node that can connect knows the earlier settings. */
const firstCheckedRelease = '0.9'

/** A setting in use that a node of an earlier release than `since` would ignore. */
export interface NewEdgeSetting {
  readonly key: keyof EdgeSettings
  /** The setting's name in a message, such as `the edge's setting --ping`. */
  readonly name: string
  readonly since: string
}

/**
 * Lists the settings in use that some node of the cluster may not know. A setting is in use unless it is
 * absent, null, false, 0 or an empty string. An empty list is in use, because it may mean "allow nobody".
 */
export function newSettingsOf(settings: EdgeSettings): NewEdgeSetting[] {
  return edgeSettingKeys.flatMap((key) => {
    const { flag, since } = edgeSettingRows[key]
    // Every edge has bindings, and a node that ignores them serves as it did before the upgrade.
    if (key === 'Bindings') return []
    if (!settings[key] || isOlderRelease(since, firstCheckedRelease)) return []
    return { key, name: `the edge's setting ${flag === null ? key : `--${flag}`}`, since }
  })
}
