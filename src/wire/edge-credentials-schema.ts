import * as z from 'zod'
import type { EdgeCertificate, EdgeCredentials } from '#model/edge/credentials.ts'

const keyPair = z.object({ chainPem: z.string(), keyPem: z.string() })

/** Validates the shape of a certificate. Its PEM is parsed at first use, so a bad one fails alone. */
export const edgeCertificateSchema: z.ZodType<EdgeCertificate> = keyPair.extend({
  names: z.array(z.string()),
})

/** Validates the edge's credentials on the control socket. */
export const edgeCredentialsSchema: z.ZodType<EdgeCredentials> = z.object({
  certificates: z.array(edgeCertificateSchema),
  defaultCertificate: keyPair,
  ticketKeys: z.array(z.string()),
  httpChallenges: z.array(z.object({ token: z.string(), keyAuthorization: z.string() })),
  alpnChallenges: z.array(edgeCertificateSchema),
})
