// Lets copies of this package work together. A process has several copies if it loads both module
// formats, or if a bundler reloads the package. Only copies of the same version are compatible.

import { version } from "./version.js";

const symbolFor = (name: string) => Symbol.for(`llm-config-client@${version}/${name}`);

/** Makes `instanceof` accept instances from other copies, and restores class names after minification. */
export function identify(classes: Record<string, Function>): void {
  for (const [name, type] of Object.entries(classes)) {
    const brand = symbolFor(name);
    Object.defineProperty(type, "name", { value: name });
    Object.defineProperty(type.prototype, brand, { value: true });
    Object.defineProperty(type, Symbol.hasInstance, {
      value(this: Function, instance: any): boolean {
        // The application's subclasses inherit this method.
        return this === type ? instance?.[brand] === true : this.prototype.isPrototypeOf(instance);
      },
    });
  }
}

/** Returns a value that all copies share, creating it on first use. */
export function singleton<T>(name: string, create: () => T): T {
  return (Object(globalThis)[symbolFor(name)] ??= create());
}
