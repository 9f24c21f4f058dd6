import { lazily } from '../server/api-context.ts'

/** The handlers of this folder. Their code is loaded on first use, so an idle node stays small. */
export const doctorHandlers = {
  report: lazily(async () => (await import('./doctor.ts')).sendReport),
  observation: lazily(async () => (await import('./doctor.ts')).sendObservation),
  firewalls: lazily(async () => (await import('./firewall.ts')).sendFirewalls),
  ownFirewall: lazily(async () => (await import('./firewall.ts')).sendOwnFirewall),
  state: lazily(async () => (await import('./debug.ts')).sendState),
  nodeFiles: lazily(async () => (await import('./debug.ts')).sendNodeFiles),
}
