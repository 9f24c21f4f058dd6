import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { AcmeDnsSettings } from '#model/edge/acme-settings.ts'
import { dataByName } from '#model/secrets/data-object.ts'
import { orderError } from '../http-call.ts'
import { cloudflareProvider } from './cloudflare.ts'
import type { DnsCallContext, DnsProvider } from './dns-provider.ts'
import { rfc2136Provider } from './rfc2136.ts'
import { webhookProvider } from './webhook.ts'

/**
 * Creates the configured provider, with the current version of its secret.
 *
 * @throws MeshError `acme/failed` if the secret is missing or has the wrong format.
 */
export function openDnsProvider(
  { Provider, Secret, Endpoint }: AcmeDnsSettings,
  catalog: CatalogReader,
  context: DnsCallContext,
): DnsProvider {
  const data = Secret === undefined ? '' : dataByName(catalog, 'secret', Secret)?.body.Spec.Data
  if (data === undefined) {
    throw orderError('rejected', `the secret ${Secret} with the DNS credentials does not exist`)
  }
  const credentials = Buffer.from(data, 'base64').toString().trim()
  switch (Provider) {
    case 'cloudflare':
      return cloudflareProvider(Endpoint, credentials, context)
    case 'rfc2136':
      return rfc2136Provider(Endpoint ?? '', credentials, context)
    case 'webhook':
      return webhookProvider(Endpoint ?? '', credentials, context)
  }
}
