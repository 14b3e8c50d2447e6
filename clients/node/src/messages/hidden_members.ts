// Adds members to the objects that programs get, without changing how those compare or serialize.

const VALUES = Symbol('hidden members');

/** Returns a function that adds members of these names. They are not enumerable. */
export function hiddenMembers<Members extends object>(...names: (keyof Members & string)[]) {
  const descriptors: PropertyDescriptorMap = {};
  for (const name of names) {
    descriptors[name] = {
      get(this: { [VALUES]: Members }) { return this[VALUES][name]; },
      // A program that has its own use for the name gets an ordinary member.
      set(value: unknown) {
        Object.defineProperty(this, name, { value, writable: true, enumerable: true });
      },
      configurable: true,
    };
  }
  return <T extends object>(target: T, members: Members): T & Members => {
    Object.defineProperty(target, VALUES, { value: members });
    return Object.defineProperties(target, descriptors) as T & Members;
  };
}
