export { Chat, Client, Counter } from "./client.js";
export type {
  CallOptions,
  ClientOptions,
  CommandOptions,
  ReadOptions,
  WatchOptions,
} from "./client.js";
export * from "./errors.js";
export type { HeldLock, LockOptions } from "./lock.js";
export type { Integer, Lagged, Message, Read, ReadLevel, ServiceEvent } from "./values.js";
