// The table of the edge's settings. The plain flags of `edge update`, their rows in `cluster settings`
// and the fields of `edge inspect` are derived from it.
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
type EdgeSettingRow<Value> =
  | { readonly kind: PlainKindOf<Value>; readonly flag: string }
  | { readonly kind: 'custom'; readonly flag: string | null }

/** One row for each key of `EdgeSettings`. A key without a row does not compile. */
export const edgeSettingRows: {
  readonly [Key in keyof EdgeSettings]-?: EdgeSettingRow<EdgeSettings[Key]>
} = {
  Enabled: { kind: 'custom', flag: null },
  EntryPoints: { kind: 'custom', flag: 'entrypoint-add' },
  Constraints: { kind: 'custom', flag: 'constraint' },
  ExposedByDefault: { kind: 'custom', flag: 'services-opt' },
  InsecureSkipVerify: { kind: 'switch', flag: 'insecure-skip-verify' },
  Trust: { kind: 'custom', flag: 'trust' },
  ProxyProtocolTrust: { kind: 'custom', flag: 'trust-proxy-protocol' },
  AccessLogFormat: { kind: 'custom', flag: 'access-log' },
  ForgetsRequests: { kind: 'switch', flag: 'forget-requests' },
  Limits: { kind: 'custom', flag: 'limit' },
  Network: { kind: 'custom', flag: 'services-opt' },
  TraefikReach: { kind: 'custom', flag: null },
  Reach: { kind: 'custom', flag: 'reach-add' },
  PingEntryPoint: { kind: 'text', flag: 'ping' },
  Containers: { kind: 'custom', flag: 'containers-add' },
  Aliases: { kind: 'custom', flag: 'alias-add' },
  Acme: { kind: 'custom', flag: 'acme' },
  Dynamic: { kind: 'custom', flag: null },
  FileSource: { kind: 'custom', flag: null },
  UnappliedPath: { kind: 'custom', flag: null },
  EntryPointDefaults: { kind: 'custom', flag: 'entrypoint-opt' },
  DefaultRule: { kind: 'text', flag: 'default-rule' },
  ServiceConstraints: { kind: 'custom', flag: 'services-opt' },
  RuleSyntax: { kind: 'custom', flag: null },
  TraefikLabels: { kind: 'custom', flag: null },
  UsersFiles: { kind: 'custom', flag: null },
  ImportDigests: { kind: 'custom', flag: null },
  Switch: { kind: 'custom', flag: null },
  Fallback: { kind: 'custom', flag: null },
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
