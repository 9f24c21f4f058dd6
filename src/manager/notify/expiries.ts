// Reads the expiry of the certificates in the catalog that meshd does not renew.
import QuickLRU from 'quick-lru'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { readChain, splitCertificates } from '#mesh/identity/pem.ts'
import { backupTargetsOf } from '#model/backup/target.ts'
import { memoize } from '#model/catalog-object.ts'
import { certificatesOf, type StoredCertificate } from '#model/certificates/certificate.ts'
import { edgeSettingsOf } from '#model/cluster/edge.ts'
import type { Expiry } from '#model/diagnosis/observations.ts'
import type { EdgeSettings } from '#model/edge/settings.ts'
import { dynamicFileOf } from '#model/edge/read/traefik/dynamic-file.ts'
import { receiversOf, type NotifyReceiver } from '#model/notify/receiver.ts'
import { dataByName, type DataView } from '#model/secrets/data-object.ts'
import { userExpiriesOf } from '../health/certificate-rules.ts'

/**
 * Lists the expiries of the certificates that meshd does not renew, for the doctor and for
 * notifications. It needs a manager's catalog, and parses each object once.
 */
export function expiriesOf(catalog: CatalogReader): Expiry[] {
  const edge = edgeSettingsOf(catalog)
  const secrets = backupTargetsOf(catalog).flatMap(
    ({ Secret = '' }) => dataByName(catalog, 'secret', Secret) ?? [],
  )
  return [
    ...userExpiriesOf(catalog),
    ...(edge === null ? [] : ofEdge(edge)),
    ...certificatesOf(catalog).flatMap(({ body }) => (body.Source === 'own' ? ofChain(body) : [])),
    ...receiversOf(catalog).flatMap((receiver) => ofReceiver(receiver)),
    ...[...new Set(secrets)].flatMap((secret) => ofTargetSecret(secret)),
  ]
}

/**
 * Returns the expiry of a bundle of CAs, which is its latest. Any root may be in use, and a former
 * root may have stayed in the bundle.
 */
function ofBundle(pem: string | undefined, about: Omit<Expiry, 'notAfterMs'>): Expiry[] {
  const times = (readChain(pem ?? '') ?? []).map(({ validToDate }) => validToDate.getTime())
  return times.length === 0 ? [] : [{ ...about, notAfterMs: Math.max(...times) }]
}

const ofEdge = memoize((settings: EdgeSettings): Expiry[] => {
  const { transports, tlsOptions } = dynamicFileOf(settings)
  const remedy = 'add its successor to the dynamic file, and run `meshctl edge apply`'
  return [
    ...ofBundle(settings.Acme?.CaPem, {
      key: 'acme-ca',
      subject: 'ACME',
      what: 'the CA of the ACME server',
      remedy: 'run `meshctl edge update --acme-ca FILE` with its successor',
    }),
    ...[...transports].flatMap(([subject, { caPem }]) => {
      const what = `the CA of the servers transport ${subject}`
      return ofBundle(caPem, { key: `transport/${subject}`, subject, what, remedy })
    }),
    ...[...tlsOptions].flatMap(([subject, { clientAuth }]) => {
      const what = `the client CA of tls.options.${subject}`
      const caPem = clientAuth?.isVerified ? clientAuth.caPem : undefined
      return ofBundle(caPem, { key: `client-ca/${subject}`, subject, what, remedy })
    }),
  ]
})

/** By PEM. Hundreds of chains share a few CAs, and parsing a certificate takes 0.2 ms. */
const intermediateExpiriesMs = new QuickLRU<string, number>({ maxSize: 64 })

/** Returns when an intermediate CA expires, or infinity for a root. */
function intermediateExpiryMs(pem: string): number {
  const known = intermediateExpiriesMs.get(pem)
  if (known !== undefined) return known

  const ca = readChain(pem)?.[0]
  const expiryMs = ca && ca.subject !== ca.issuer ? ca.validToDate.getTime() : Infinity
  intermediateExpiriesMs.set(pem, expiryMs)
  return expiryMs
}

/**
 * Returns the expiry of a chain's intermediate CAs, if it comes before the leaf's. The leaf has a
 * rule of its own, and clients use their own copy of a root.
 */
const ofChain = memoize(({ ChainPem, Names, NotAfterMs }: StoredCertificate): Expiry[] => {
  const notAfterMs = Math.min(...splitCertificates(ChainPem).slice(1).map(intermediateExpiryMs))
  if (notAfterMs >= NotAfterMs) return []
  const [subject = ''] = Names
  const what = `an intermediate CA of the edge's certificate for ${subject}`
  const remedy = 'add the certificate with a current chain by `meshctl cert add`'
  return [{ key: `chain/${Names.join()}`.slice(0, 200), subject, what, notAfterMs, remedy }]
})

const ofReceiver = memoize(({ Name, CaPem }: NotifyReceiver): Expiry[] =>
  ofBundle(CaPem, {
    key: `receiver/${Name}`,
    subject: Name,
    what: `the CA of receiver ${Name}`,
    remedy: `run \`meshctl notify add --name ${Name} --ca-file FILE URL\` with its successor and the same URL, which changes only the CA`,
  }),
)

const ofTargetSecret = memoize(({ name, body }: DataView): Expiry[] =>
  ofBundle(Buffer.from(body.Spec.Data ?? '', 'base64').toString(), {
    key: `secret/${name}`,
    subject: name,
    what: `the CA of a backup target in secret ${name}`,
    remedy: `append its successor to the credentials, and run \`meshctl secret rotate ${name} FILE\``,
  }),
)
