import * as z from 'zod'

/** Maps the former engine names `ring` and `net` to the current ones. Other values pass unchanged. */
export const currentEngineName = (value: unknown): unknown =>
  value === 'ring' ? 'io_uring' : value === 'net' ? 'node' : value

/** Validates the settings that an ingress reports in `ready`. */
export const startupSettingsSchema = z.object({
  listenAddr: z.string(),
  /**
   * Where published ports listen; `0.0.0.0` stands for all addresses, IPv6 included. An ingress of
   * an older build does not send it. It then differs from any setting, and is replaced.
   */
  publishAddr: z.string().default(''),
  dataPathPort: z.int(),
  /** The number of worker threads. Null: one per core. */
  workers: z.int().nullable(),
  /** An ingress of an older build may still be running, and reports the former name. */
  engine: z.preprocess(currentEngineName, z.enum(['auto', 'io_uring', 'node'])),
})

/**
 * The settings that an ingress process keeps for its lifetime. The daemon replaces an ingress whose
 * settings differ from its own. Log settings are left out, because they do not justify a restart.
 */
export type StartupSettings = Readonly<z.infer<typeof startupSettingsSchema>>
