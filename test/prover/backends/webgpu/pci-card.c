/*
 * A Vulkan driver that presents the software driver DRIVER as a card on PCI bus BUS. Two builds look like two identical
 * cards. When a device is opened, the driver appends BUS to the file LOG.
 *
 * The declarations cover only what is used, so that no Vulkan headers are needed.
 */
#include <dlfcn.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

enum { PCI_BUS_INFO_PROPERTIES = 1000212000 };
typedef struct Chained { uint32_t type; struct Chained *next; uint32_t domain, bus, device, function; } Chained;
typedef struct { char name[256]; uint32_t version; } Extension;

static int (*driver_extensions)(void *, const char *, uint32_t *, Extension *);
static void (*driver_properties)(void *, Chained *);
static int (*driver_create)(void *, const void *, const void *, void **);

static void *driver(const char *name) { return dlsym(dlopen(DRIVER, RTLD_NOW), name); }

static int extensions(void *card, const char *layer, uint32_t *count, Extension *list) {
  int result = driver_extensions(card, layer, count, list);
  if (list) list[*count] = (Extension){"VK_EXT_pci_bus_info", 2};
  *count += 1;
  return result;
}

static void properties(void *card, Chained *chain) {
  driver_properties(card, chain);
  for (; chain; chain = chain->next)
    if (chain->type == PCI_BUS_INFO_PROPERTIES) *chain = (Chained){chain->type, chain->next, 0, BUS, 0, 0};
}

static int create(void *card, const void *info, const void *allocator, void **device) {
  FILE *log = fopen(LOG, "a");
  fprintf(log, "%d\n", BUS);
  fclose(log);
  return driver_create(card, info, allocator, device);
}

int vk_icdNegotiateLoaderICDInterfaceVersion(uint32_t *version) {
  return ((int (*)(uint32_t *))driver(__func__))(version);
}

void *vk_icdGetInstanceProcAddr(void *instance, const char *name) {
  void *found = ((void *(*)(void *, const char *))driver(__func__))(instance, name);
  if (!found) return NULL;
  if (!strcmp(name, "vkEnumerateDeviceExtensionProperties")) return driver_extensions = found, extensions;
  if (!strcmp(name, "vkGetPhysicalDeviceProperties2")) return driver_properties = found, properties;
  if (!strcmp(name, "vkCreateDevice")) return driver_create = found, create;
  return found;
}
