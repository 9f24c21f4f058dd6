import { readReplacedFiles } from '#platform/runtime/replaced-files.ts'
import { controlRevision } from '#wire/ingress-message.ts'
import { startupSettingsSchema } from '#wire/ingress-settings.ts'
import type { IngressLink } from './ingress-link.ts'
import type { IngressSettings } from './ingress-process.ts'

/** The properties of an ingress process that cannot change while it runs. */
const compared = ['version', 'revision', 'uid', ...startupSettingsSchema.keyof().options] as const

/**
 * Returns each property in which a running ingress differs from the one that this daemon would start,
 * as `old -> new`, and the files that it maps although they were replaced. It can be adopted if there is none.
 */
export function diffIngress(
  link: IngressLink,
  settings: IngressSettings & { readonly version: string },
): Record<string, string> {
  const uid = settings.user?.uid ?? process.getuid?.()
  const desired = { ...settings, revision: controlRevision, uid }
  const running = { ...link.ready, ...link.ready.settings, uid: link.uid ?? uid }
  const changed = compared.filter((name) => running[name] !== desired[name])
  const replaced = readReplacedFiles(link.pid) ?? []
  return {
    ...Object.fromEntries(changed.map((name) => [name, `${running[name]} -> ${desired[name]}`])),
    ...(replaced.length > 0 && { replacedFiles: replaced.join(' ') }),
  }
}
